import { expect, test } from 'vitest'
import type { CommandStore } from '../../../../store/index.ts'
import { inWorld } from '../client/queue/world.ts'

test('S10: a command runs again if a key changes between two of its reads', () => {
  const [seen, pauses]: [unknown[], (() => void)[]] = [[], []]
  const copy = async (store: CommandStore): Promise<void> => {
    const value = await store.get('{t}source')
    if (seen.push(value) === 1) await new Promise<void>(resume => pauses.push(resume))
    if ((await store.get('{t}copy')) === undefined) store.put('{t}copy', value)
  }
  return inWorld(
    async ({ db, connect, until }) => {
      const other = await connect()
      await other.put('{t}source', 'old')
      const copying = db.run('copy', null, { tag: '{t}' })
      await until(() => pauses.length > 0)
      await other.put('{t}source', 'new')
      pauses[0]!()
      await copying
      expect([seen, await db.get('{t}copy')]).toEqual([['old', 'new'], 'new'])
    },
    { commands: { copy } }
  )
})
