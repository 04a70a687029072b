/**
 * A node process that uses one of the engines in `examples/engines`. engine-cluster.ts runs the built file.
 *
 * It prints its address once it has joined, and exits when its standard input closes.
 */
import { type NodeOptions, startNode } from 'coterie'
import { ENGINES } from '../../../examples/engines/index.ts'

process.stdin
  .on('end', () => {
    process.exit(9)
  })
  .resume()
  .unref()
const [engine = '', options = '{}'] = process.argv.slice(2)
const storage = ENGINES[engine]
const node = await startNode(JSON.parse(options) as NodeOptions, storage === undefined ? {} : { storage })
console.log(node.address)
process.once('SIGTERM', () => {
  void node.close().then(() => {
    process.exit(0)
  })
})
