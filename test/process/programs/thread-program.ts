/**
 * Ends a node's thread during writes, in the way that the second argument names, and reopens its directory. Prints what
 * it saw, and must then exit by itself.
 */
import { once } from 'node:events'
import { silentLog } from '../../../membership/index.ts'
import { startNodeInThread, StoreError } from '../../../store/index.ts'

const [directory, ending] = process.argv.slice(2) as [string, string]
// The timer is not part of a command, whose errors the node would contain.
const module = `data:text/javascript,${encodeURIComponent(`
  let isDue = false
  export const commands = { end() { isDue = true } }
  setInterval(() => { if (isDue) { ${ending} } }, 5)`)}`
const start = () => startNodeInThread({ directory, dev: true, partitions: 8 }, { module, log: silentLog })

const node = await start()
const db = await node.connect()
const acknowledged: string[] = []
async function write(writer: number): Promise<void> {
  for (let index = 0; index < 100_000; index++) {
    await db.put(`${writer}/${index}`, 'value')
    if (acknowledged.push(`${writer}/${index}`) === 100) await db.run('end', null, { tag: 'tag' })
  }
}
const writers = Promise.allSettled([0, 1, 2, 3].map(write))
const [error] = (await once(node, 'failed')) as [StoreError]
const reopened = await start()
await db.close()
await writers

const calls = [node.connect(), node.waitFor('healthy'), node.leave()]
const codes = await Promise.all(calls.map(call => call.catch(({ code }: StoreError) => code)))
const reader = await reopened.connect({ deadlineMs: 500 })
const lost = (await reader.getMany(acknowledged, { deadlineMs: 60_000 })).filter(value => value !== 'value').length
const [{ state }, { ok }] = await Promise.all([node.status(), node.readiness()])
console.log(
  JSON.stringify({ code: error instanceof StoreError && error.code, message: error.message, state, ok, codes, lost })
)
// Neither the open client nor the module's timer may keep the process alive beyond the client's deadline.
await reopened[Symbol.asyncDispose]()
