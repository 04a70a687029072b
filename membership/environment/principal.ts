/** The identity of a peer, as a transport has verified it. Types only. */

/**
 * What a peer without credentials may do. Each level includes the levels before it: `'monitor'` reads status and
 * metrics, `'read'` reads all keys, `'write'` writes all keys and runs commands, and `'all'` also administers and joins
 * the cluster.
 */
export type AnonymousAccess = 'none' | 'monitor' | 'read' | 'write' | 'all'

/** Who sent a message: a node of the cluster, the holder of a token, or a peer without credentials. */
export type Principal =
  | { readonly kind: 'node' }
  | {
      readonly kind: 'token'
      /** The name that the token was issued to. */
      readonly name: string
      /** The permissions in the token. The transport verifies their signature, and the store interprets them. */
      readonly permissions: unknown
    }
  | { readonly kind: 'anonymous'; readonly access: AnonymousAccess }
