/** A Vitest setup file that appends each mark, when it is first reached, to the file that `MARKS_FILE` names. */
import { appendFileSync } from 'node:fs'
import { markChannel } from '../../store/server/replication/protocol/marks.ts'

const written = new Set<unknown>()

markChannel.subscribe(name => {
  if (!written.has(name)) appendFileSync(process.env['MARKS_FILE']!, `${String(name)}\n`)
  written.add(name)
})
