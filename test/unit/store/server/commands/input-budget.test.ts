import { expect, test } from 'vitest'
import { createSystemClock, silentLog } from '../../../../../membership/environment/index.ts'
import { ClientOrder } from '../../../../../store/server/commands/client-order.ts'
import { CommandRunner } from '../../../../../store/server/commands/runner.ts'
import { NO_BALLOT } from '../../../../../store/server/log/entries.ts'
import { encodeInput } from '../../../../../store/protocol/command-outcome.ts'

test('commands with many values in their inputs wait for memory in order, and others pass them', async () => {
  const started: string[] = []
  const finish = new Map<string, () => void>()
  const runner: CommandRunner = new CommandRunner(
    {
      commands: {
        hold: (_store, [name]: [string]) =>
          new Promise<void>(resolve => {
            started.push(name)
            finish.set(name, resolve)
          })
      },
      clock: createSystemClock(),
      log: silentLog,
      order: new ClientOrder(createSystemClock()),
      inboxes: { stop: () => {} } as never,
      apply: (_partition, { kind, ticket }) => {
        if (kind === 'commandRead') runner.onReadResult(ticket, { ballot: NO_BALLOT, values: [], versions: [] })
        return kind === 'write'
      },
      respond: () => {},
      commit: () => expect.unreachable(),
      nodeClocks: () => [],
      epoch: () => 1
    },
    { timeoutMs: 600_000, bytesInFlightMax: 200 * 1000 }
  )
  const values = { first: 400, second: 400, huge: 5000, behind: 100, small: 10 }
  for (const [number, [name, count]] of Object.entries(values).entries()) {
    const input = encodeInput([name, new Array(count).fill({})])
    const request = { id: { client: 'c', number, base: 0 }, command: 'hold', tag: Buffer.from(name), input }
    runner.run(number + 1, request, { partition: 0, partitions: 1, keyBytesMax: 100 })
  }
  const expectStarts = async (...names: string[]): Promise<void> => {
    await expect.poll(() => started.length).toBeGreaterThanOrEqual(names.length)
    expect(started.splice(0).sort()).toEqual(names)
  }
  await expectStarts('first', 'second', 'small')
  finish.get('first')!()
  finish.get('second')!()
  await expectStarts('huge')
  finish.get('huge')!()
  await expectStarts('behind')
  runner.stop()
})
