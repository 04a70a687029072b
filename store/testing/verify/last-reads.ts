/**
 * Reads every key of a round one last time, once all values with a TTL have expired. The reads complete the round's
 * history.
 */
import type { Clock } from '../../../membership/environment/index.ts'
import type { Client } from '../../client/client.ts'
import { eventually, WAIT_TIMEOUT_MS } from './eventually.ts'
import type { HistoryOperation } from './history.ts'

interface LastReadsComponents {
  readonly clock: Clock
  readonly client: Pick<Client, 'getEntries'>
  /** The process number under which the reads are recorded. */
  readonly process: number
}

interface LastReads {
  readonly reads: readonly HistoryOperation[]
  /** Set if the reads failed, or if values that should have expired are still present. */
  readonly problem: string | undefined
}

/** Reads all `keys` of a round, retrying until the values that have a TTL in its `history` are gone. */
export async function readLast(
  components: LastReadsComponents,
  keys: readonly string[],
  history: readonly HistoryOperation[]
): Promise<LastReads> {
  const expiring = new Set(history.flatMap(({ input, expiresAfter }) => (expiresAfter === undefined ? [] : [input])))
  let reads: HistoryOperation[] = []
  try {
    await eventually(WAIT_TIMEOUT_MS, async () => {
      reads = await readAll(components, keys)
      const left = reads.filter(({ output }) => output !== undefined && expiring.has(output)).map(({ key }) => key)
      return left.length === 0 ? undefined : `keys have not expired after their TTL: ${left.join()}`
    })
  } catch (error) {
    return { reads, problem: (error as Error).message }
  }
  return { reads, problem: undefined }
}

async function readAll(
  { clock, client, process }: LastReadsComponents,
  keys: readonly string[]
): Promise<HistoryOperation[]> {
  const start = clock.now()
  const entries = await client.getEntries([...keys])
  const end = clock.now()
  return keys.map((key, index) => {
    const entry = entries[index]
    return {
      process,
      key,
      kind: 'get',
      ...(entry === undefined ? {} : { output: entry.value, version: entry.version }),
      start,
      end
    }
  })
}
