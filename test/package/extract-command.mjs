// Prints the one line of a document's shell blocks that starts with the given words, without its comment.
import { readFileSync } from 'node:fs'

const [document, start] = process.argv.slice(2)
const lines = [...readFileSync(document, 'utf8').matchAll(/^ *```sh\n([^]*?)```/gm)]
  .flatMap(([, block]) => block.split('\n'))
  .map(line => line.replace(/#.*/, '').trim())
  .filter(line => line.startsWith(start))
if (lines.length !== 1) throw new Error(`${document} has ${lines.length} commands that start with '${start}'`)
console.log(lines[0])
