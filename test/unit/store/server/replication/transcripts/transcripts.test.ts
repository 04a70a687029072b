/**
 * Runs the scripts in this folder, and compares what happens with what they record. README.md explains the format.
 * After a deliberate change, rewrite them with `npx vitest run transcripts --update`, and review the diff.
 */
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { transcribe } from './transcript.ts'

const SCRIPTS = ['election.txt', 'handover.txt', 'transfer.txt', 'lease.txt', 'force.txt']

test.each(SCRIPTS)('%s records what its commands do', async name => {
  const path = fileURLToPath(new URL(name, import.meta.url))
  await expect(transcribe(readFileSync(path, 'utf8'))).toMatchFileSnapshot(path)
})

test('a mistyped command is an error', () => {
  expect(() => transcribe('group ABC\ncarsh A\n')).toThrow("unknown command 'carsh A'")
})
