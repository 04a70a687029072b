/**
 * Sends values that are small on the wire, but could be huge in memory, through a command, a job and a service of a
 * real node, and prints what arrived. values.test.ts runs it with a small heap.
 *
 *     node value-program.js DIRECTORY
 */
import { makeSparse } from '../../membership/base/index.ts'
import { silentLog } from '../../membership/environment/index.ts'
import { type Commands, connect, createService, startNode } from '../../store/index.ts'
import { runCli } from '../../store/testing/verify/node-process.ts'

const sparse = makeSparse<string[]>([])
sparse.length = 30_000_000
sparse[7] = 'seven'
/** V8 gives each object like this 12 KB. */
const indexed = new Array<unknown>(50_000).fill({ 1000: 1 })
const value = { sparse: new Array<string[]>(1000).fill(sparse), indexed }
type Value = typeof value

const summary = ({ sparse, indexed }: Value): unknown => [sparse[999]!.length, sparse[999]![7], indexed.at(-1)]

const commands: Commands = {
  summary: (_store, input: Value) => summary(input),
  save: (store, input: Value) => store.put('{a}', input, { valueEncoding: 'json' }),
  fail(_store, input: Value) {
    throw input.sparse
  },
  byId: (_store, id: number) => Object.assign([], { [id]: 'x' })
}

const options = { directory: process.argv[2]!, found: true, partitions: 4, replicas: 1, commandTimeoutMs: 60_000 }
const node = await startNode(options, { commands, log: silentLog })
const db = await connect([node.address], { deadlineMs: 120_000 })
const messageOf = (error: Error): string => (error.cause as Error).message
const post = async (path: string, input: unknown): Promise<unknown> => {
  const init = { method: 'POST', headers: { 'coterie-write': '1' }, body: JSON.stringify({ tag: 'a', input }) }
  return ((await (await fetch(`http://${node.address}${path}`, init)).json()) as { readonly value: unknown }).value
}

const queue = db.queue<Value>('values')
await queue.add(value, { id: 'large' })
await db.queue('shown').add(sparse, { id: 'sparse' })
const shown = await runCli(['queue', 'show', 'shown', 'sparse', '--json', '--node', node.address])
const stop = new AbortController()
let job: unknown
await queue.work(
  ({ value }) => {
    job = summary(value)
    stop.abort()
  },
  { signal: stop.signal }
)
const service = await createService(node, {
  name: 'echo',
  partitions: 1,
  deadlineMs: 120_000,
  // On a busy machine, encoding the value blocks the process for longer than the default lease.
  leaseMs: 60_000,
  acquire: () => null,
  call: (message: Value) => message
})

console.log(
  JSON.stringify({
    command: await db.run('summary', value, { tag: 'a' }),
    saved: await db.run('save', value, { tag: 'a' }).catch(messageOf),
    thrown: await db.run('fail', value, { tag: 'a' }).catch(messageOf),
    http: [await post('/run/byId', 2), await post('/run/byId', 4e9)],
    cli: (JSON.parse(shown.stdout) as { readonly value: unknown }).value,
    job,
    service: summary(await service.call('key', value))
  })
)
await db.close()
await node.close()
