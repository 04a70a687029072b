/** A process of clients for sessions.ts. Each writes one ephemeral key, and does not write it again if it is lost. */
import { connect } from '../../../store/index.ts'

const AT_ONCE = 16
/** Heartbeats have their own deadline. */
const SETUP_MS = 60_000

const [from, to, ...seeds] = process.argv.slice(2)
let next = Number(from)

async function announceClients(): Promise<void> {
  while (next < Number(to)) {
    const key = `online/${next++}`
    const db = await connect(seeds, { deadlineMs: SETUP_MS })
    await db.put(key, '', { ephemeral: true })
  }
}

process.on('disconnect', () => process.exit())
await Promise.all(Array.from({ length: AT_ONCE }, announceClients))
process.send!('announced')
