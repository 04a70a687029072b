import { expect, test } from 'vitest'
import type { EntryBody } from '../../../../../../store/server/log/entries.ts'
import { encodeBody } from '../../../../../../store/server/log/entry-codec.ts'
import { storedForm } from '../../../../../../store/server/log/entry-summary.ts'
import { EntryFinder, type EntryFinderComponents } from '../../../../../../store/server/storage/reads/entry-finder.ts'
import { FrameBuilder } from '../../../../../../store/server/storage/wal/frames.ts'
import { writeOf } from '../../log/blocks.ts'
import { ballot } from '../../replication/replica-harness.ts'

test('an applied record means the entry that was last logged at its index before it', async () => {
  const builder = new FrameBuilder()
  const log = (attempt: number, body: EntryBody): void => {
    const entry = { seq: 1, ballot: ballot(1, attempt, 'A'), body }
    builder.entry(0, 1, entry, storedForm(entry, encodeBody(body)))
  }
  const applied = writeOf('applied')
  log(0, writeOf('replaced'))
  log(1, applied)
  builder.applied(0, 1, 1, [applied])
  log(2, writeOf('later'))
  const position = { segment: 1, offset: 0, salt: 0 }
  const frame = Buffer.from(builder.finish(position, 0, true))
  const finder = new EntryFinder({ values: { readAll: () => Promise.resolve() } } as unknown as EntryFinderComponents)
  expect(await finder.find(frame, position, frame, true)).toMatchObject([[{ bytes: Buffer.from(encodeBody(applied)) }]])
})
