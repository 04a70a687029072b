/**
 * What a node's thread and its host post to each other: method calls, their results, events and log lines. Keys and
 * values never pass here, because clients use the node's port. Both sides run the same release, so nothing is
 * versioned.
 */
import type { LogLevel } from '../../membership/environment/index.ts'
import type { TlsFiles, TransportTls, ViewChange } from '../../membership/index.ts'
import type { NodeStatus } from '../health/status.ts'
import type { NodeOptions } from '../server/node/setup/options.ts'

/** The thread's `workerData`. */
export interface ThreadSetup {
  readonly coterieRelease: string
  readonly options: NodeOptions
  /** The URL of the user's module with the plugins. */
  readonly module: string | undefined
  readonly tls: { readonly options: TransportTls } | { readonly files: TlsFiles } | undefined
  /** False if the host uses the default log, which needs only warnings and errors. */
  readonly hasLog: boolean
}

/** Stands for the reason of the caller's signal, which stays in the host. */
export const ABORT_REASON = 'aborted by the host'

/** The methods that ask the cluster to agree on a change. */
export type ChangeMethod = 'drain' | 'undrain' | 'update' | 'configure' | 'upgrade' | 'force'
export type Method =
  ChangeMethod | 'start' | 'status' | 'recentStatus' | 'readiness' | 'survey' | 'leave' | 'leaveOrClose' | 'close'

/** The arguments of a call, except for its signal. */
export interface CallArguments {
  /** The first argument of `update`, `configure` or `force`. */
  readonly subject?: unknown
  readonly options?: object
}

/** The current TLS options and secret, as far as they come from the user's module. The host's clients need them. */
export interface Credentials {
  readonly tls?: TransportTls | undefined
  readonly secret?: string | undefined
}

/** The result of `start`. */
export interface Started {
  readonly status: NodeStatus
  readonly hasTransportPlugin: boolean
}

/** What the thread posts unasked. Fields and errors are packed (packing.ts). */
export type Notice =
  | { readonly topic: LogLevel; readonly fields: unknown; readonly message: string }
  | { readonly topic: 'view-change'; readonly change: ViewChange<Uint8Array> }
  | { readonly topic: 'rebalance' | 'progress' | 'ready' | 'left'; readonly values: readonly unknown[] }
  | { readonly topic: 'failed'; readonly error: unknown }
  | { readonly topic: 'credentials'; readonly credentials: Credentials }
  | { readonly topic: 'closed'; readonly status: NodeStatus }

export type ToThread =
  | {
      readonly kind: 'call'
      readonly call: number
      readonly method: Method
      readonly args: CallArguments
      readonly isAborted: boolean
    }
  | { readonly kind: 'abort'; readonly call: number }
  | { readonly kind: 'acknowledge'; readonly topic: Notice['topic'] }

export type ToHost =
  | { readonly kind: 'result'; readonly call: number; readonly value: unknown }
  | { readonly kind: 'error'; readonly call: number; readonly error: unknown }
  /** `skipped` counts the notices of this topic that were dropped since the previous one. */
  | { readonly kind: 'notice'; readonly notice: Notice; readonly skipped: number }
