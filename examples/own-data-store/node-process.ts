/** One process of the example: a node with the service `users`. It serves its parent's requests and exits with it. */
import { createService, startNode, type StoreError } from 'coterie'
import { createJsonLog } from 'coterie/membership'
import Database from 'libsql'
import { type UserCall, usersIn } from './users.ts'

export type Request =
  | { readonly kind: 'call'; readonly name: string; readonly message: UserCall }
  | { readonly kind: 'count' }
  | { readonly kind: 'status' | 'balanced' | 'leave' }

export interface Status {
  readonly address: string
  readonly owned: number
  /** The number of partitions that this process has begun to receive, including any repeats. */
  readonly moves: number
  readonly peakMemoryBytes: number
}

export type Failure = Pick<StoreError, 'code' | 'message' | 'definite'>
/** The reply with `id` 0 says that the process has started. */
export interface Reply {
  readonly id: number
  readonly result?: unknown
  readonly error?: Failure
}

process.on('disconnect', () => process.exit())

const [directory, partitions, ...seeds] = process.argv.slice(2) as [string, string, ...string[]]
const bootstrapOrJoin = seeds.length === 0 ? { found: true } : { seeds }
// Hide the warnings about the killed process, which are expected here.
const node = await startNode(
  { directory, clusterName: 'users', partitions: Number(partitions), http: false, ...bootstrapOrJoin },
  { log: createJsonLog({ level: 'error' }) }
)
const db = await node.connect()

const file = `${directory}.sqlite`
// An application would pass `usersIn(file)` as it is. The example also counts the moves.
const options = usersIn(file)
let moves = 0
const users = await createService(node, {
  ...options,
  data: {
    ...options.data,
    import(partition, chunks, context) {
      if (!context.isIncremental) moves++
      return options.data.import(partition, chunks, context)
    }
  }
})

const status = (): Status => ({
  address: node.address,
  owned: users.owned.size,
  moves,
  peakMemoryBytes: process.resourceUsage().maxRSS * 1024
})

/** Queries the file on a connection of its own, as any SQLite program could. */
function usersInFile(): number {
  const reader = new Database(file)
  const { count } = reader.prepare('SELECT count(profile) AS count FROM users').get() as { count: number }
  reader.close()
  return count
}

async function handle(request: Request): Promise<unknown> {
  if (request.kind === 'call') return await users.call(request.name, request.message)
  if (request.kind === 'count') return usersInFile()
  if (request.kind === 'balanced') await db.waitFor('balanced')
  if (request.kind === 'leave') await node.leave()
  return status()
}

const reply = (message: Reply): void => void process.send!(message)

process.on('message', message => {
  const { id, ...request } = message as Request & { readonly id: number }
  handle(request).then(
    result => reply({ id, result }),
    ({ code, message, definite }: Failure) => reply({ id, error: { code, message, definite } })
  )
})
reply({ id: 0, result: status() })
