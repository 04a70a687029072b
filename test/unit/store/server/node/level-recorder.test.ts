/** Rule U5: a level is durable before the node advertises it, and before the node applies a view that has it. */
import { expect, test } from 'vitest'
import { LevelRecorder } from '../../../../../store/server/node/level-recorder.ts'
import type { IdentityRecord } from '../../../../../store/server/storage/directory/identity.ts'

test('applies views in order, and advertises a level only when it is on disk', async () => {
  const events: string[] = []
  let finishWrite = (): void => {}
  const record = {
    identity: {},
    update(change: object): Promise<void> {
      this.identity = change
      return new Promise(resolve => (finishWrite = resolve))
    }
  }
  const recorder = new LevelRecorder(record as IdentityRecord, level => events.push(`advertise ${level}`))
  recorder.changeView({ level: 1, nextLevel: 2 }, () => events.push('ordered'))
  recorder.changeView({ level: 2 }, () => events.push('raised'))
  recorder.changeView({ level: 2 }, () => events.push('later'))
  expect(events).toEqual(['ordered'])
  finishWrite()
  await recorder.settled()
  expect(events).toEqual(['ordered', 'raised', 'later', 'advertise 2'])
})
