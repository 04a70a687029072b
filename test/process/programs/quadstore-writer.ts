/** Adds and removes quads until it is killed. Arguments: a node's address, and the first person to write. */
import { connect } from '../../../store/index.ts'
import { factsOf, openSocialGraph } from '../../unit/store/client/social-graph.ts'

const WORKERS = 4
const PEOPLE = 1000

const [address, first] = process.argv.slice(2)
const store = await openSocialGraph(await connect([address!]), 0)
let next = Number(first)

async function work(): Promise<void> {
  for (;;) {
    const facts = factsOf(next++, PEOPLE)
    await store.multiPut(facts)
    process.send!('written')
    await store.multiDel(facts.slice(2))
  }
}

await Promise.all(Array.from({ length: WORKERS }, work))
