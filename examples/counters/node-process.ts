/** One process of the example: a node with the counter service. It serves its parent's requests and exits with it. */
import { startNode } from 'coterie'
import { createJsonLog } from 'coterie/membership'
import { startCounters } from './counters.ts'

/** A request from the parent: add to the counter `key` or, without a key, report this process's status. */
export interface Request {
  readonly id: number
  readonly key?: string
  readonly add?: number
}
export interface Reply {
  readonly id: number
  readonly count?: number
  readonly owned?: number
  readonly address?: string
  readonly error?: string
  readonly definite?: boolean
}

const [directory, ...seeds] = process.argv.slice(2)
const bootstrapOrJoin = seeds.length === 0 ? { found: true } : { seeds }
// Hide the warnings about hung and crashed processes, which are expected here.
const log = createJsonLog({ level: 'error' })
const node = await startNode(
  { directory: directory!, clusterName: 'counters', partitions: 64, http: false, ...bootstrapOrJoin },
  { log }
)
const db = await node.connect()
const service = await startCounters(node, db)

const reply = (message: Reply): void => {
  process.send!(message)
}

async function handle({ id, key, add = 0 }: Request): Promise<void> {
  try {
    if (key === undefined) reply({ id, owned: service.owned.size, address: node.address })
    else reply({ id, count: await service.call(key, { add }) })
  } catch (error) {
    reply({ id, error: String(error), definite: (error as { definite?: boolean }).definite === true })
  }
}

function leave(): void {
  // Close the service first, so that its partitions are handed over immediately.
  void service
    .close()
    .then(() => db.close())
    .then(() => node.leave())
    .then(() => {
      process.exit()
    })
}

process.on('message', request => {
  if (request === 'leave') leave()
  else void handle(request as Request)
})
process.on('disconnect', () => {
  process.exit()
})
process.on('SIGTERM', leave)
reply({ id: 0, address: node.address })
