/** Every `--rate` accepts the same spellings. */
import { expect, test } from 'vitest'
import { parseBytesPerSecond } from '../../../../store/cli/options/rate.ts'
import { COMMANDS } from '../../../../store/cli/run.ts'
import { FIXTURE } from '../backup/scratch.ts'
import { runInTerminal } from './terminal.ts'

const SPELLINGS = Object.entries({
  '500000': 5e5,
  '500000B': 5e5,
  '500k': 5e5,
  '500KB': 5e5,
  '500 kB/s': 5e5,
  '512Ki': 2 ** 19,
  '20M': 2e7,
  '20mb': 2e7,
  '20MB/S': 2e7,
  '1.5mib': 1.5 * 2 ** 20,
  '1.5 MiB/s': 1.5 * 2 ** 20,
  '2g': 2e9,
  '1GiB': 2 ** 30
})

test.each(SPELLINGS)('%s is %i bytes per second', (text, bytes) => {
  expect(parseBytesPerSecond(text)).toBe(bytes)
})

test.each(COMMANDS.filter(({ options }) => 'rate' in options).map(({ name }) => name))(
  'coterie %s accepts all spellings, and nothing else',
  async name => {
    const isRefused = async (rate: string): Promise<boolean> => {
      // The invalid address ends the command once it has parsed the rate.
      const args = [name, ...(name === 'rebalance' ? [] : [FIXTURE]), `--rate=${rate}`, '--node=nowhere']
      const { errors } = await runInTerminal(args)
      return errors.join().includes('--rate must be')
    }
    for (const rate of [...SPELLINGS.map(([text]) => text), 'default']) expect(await isRefused(rate), rate).toBe(false)
    for (const rate of ['fast', '20Mb', '1Gib/s', '20Mbit', '-1M', '20i', 'MB', '0'])
      expect(await isRefused(rate), rate).toBe(true)
  }
)
