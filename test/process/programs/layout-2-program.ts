/**
 * Generates the migration tests' fixture with the last layout 2 build (layout-2-contents.ts). With that build in
 * BUILD:
 *
 *     git worktree add BUILD 3586704 && (cd BUILD && npm install && npm run build)
 *     node dist/test/process/programs/layout-2-program.js BUILD OUT
 *     tar -czf test/fixtures/layout-2.tar.gz -C OUT .
 *
 * The process kills itself as soon as its last writes are acknowledged, before the node applies them.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Coterie from 'coterie'
import type * as Membership from 'coterie/membership'
import type { OperationId } from '../../../store/protocol/client-messages.ts'
import {
  type ClientMemory,
  CLUSTER_NAME,
  COMMANDS,
  DELETED,
  PARTITIONS,
  type Put,
  PUTS,
  RUNS
} from '../harness/layout-2-contents.ts'

const [build = '', out = ''] = process.argv.slice(2).map(path => resolve(path))
const { connect, startNode } = (await import(pathToFileURL(join(build, 'dist/store/index.js')).href)) as typeof Coterie
const { createSystemClock, createWebSocketTransport, silentLog } = (await import(
  pathToFileURL(join(build, 'dist/membership/index.js')).href
)) as typeof Membership

mkdirSync(out, { recursive: true })
const node = await startNode(
  {
    directory: join(out, 'data'),
    listen: '127.0.0.1:0',
    found: true,
    clusterName: CLUSTER_NAME,
    partitions: PARTITIONS,
    membership: { preset: 'test' }
  },
  { commands: COMMANDS }
)

const ids = new Map<number, OperationId>()
const transport = createWebSocketTransport({ clock: createSystemClock(), log: silentLog })
const send = transport.send.bind(transport)
transport.send = (to, channel, message, stream) => {
  const { kind, id } = message as { kind?: string; id: OperationId }
  if (kind === 'run') ids.set(id.number, id)
  send(to, channel, message, stream)
}
const client = await connect([node.address], { transport })
const put = ({ key, value, ttlMs }: Put): Promise<void> => client.put(key, value, ttlMs === undefined ? {} : { ttlMs })

for (const one of PUTS.early) await put(one)
const watch = await client.watch('watched:').ready()
const cursor = watch.cursor!
for (const one of PUTS.watched) await put(one)
for (const { tag, ...input } of RUNS) await client.run('count', input, { tag })
writeFileSync(join(out, 'client.json'), JSON.stringify({ cursor, ids: [...ids.values()] } satisfies ClientMemory))
await Promise.all([...PUTS.last.map(put), client.del(DELETED)])
process.kill(process.pid, 'SIGKILL')
