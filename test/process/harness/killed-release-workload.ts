/**
 * The writes in test/fixtures/killed-*.tar.gz, which killed-release-program.ts generates and killed-release.test.ts
 * opens. A *run* writes under its own name until the whole cluster is killed.
 */
import assert from 'node:assert/strict'
import type { Client } from 'coterie'
import { CHANNELS, createSystemClock, silentLog } from '../../../membership/environment/index.ts'
import { createWebSocketTransport } from '../../../membership/transport/index.ts'
import { partitionOf } from '../../../ring/index.ts'
import { BUILT_IN } from '../../../store/protocol/records/built-in-inputs.ts'
import { decodeResponse, encodeRequest } from '../../../store/protocol/client-codec.ts'
import { clusterNumber } from '../../../store/protocol/cluster/cluster-number.ts'
import { type CommandOutcome, decodeOutcome, encodeInput } from '../../../store/protocol/command-outcome.ts'
import { eventually, WAIT_TIMEOUT_MS } from '../../../store/testing/verify/eventually.ts'

export const NODES = 3
export const PARTITIONS = 8
export const LONG_TTL_MS = 9 * 365 * 86_400_000
const LONG_DELAY_MS = 5 * 365 * 86_400_000
const SHORT_TTL_MS = 3000
/** Writers of single keys, and as many of transactions. */
const WRITERS = 4
/** The cluster is killed once every writer has had this many writes acknowledged. */
const WRITES_MIN = 10
/** A transaction writes this many keys, which span partitions. */
const PARTS = 4

/** By series, the number of acknowledged writes. One more write of each series was in flight. */
export type Acknowledged = Readonly<Record<string, number>>

/** A value that compresses well, and in which a misplaced piece would show. */
const largeValue = (kibibytes: number): string =>
  Array.from({ length: kibibytes }, (_, index) => String(index).padEnd(1024, '.')).join('')

/** The keys of a run that are written before its series, except for one that expires. */
export const fixedContents = (run: string): Record<string, string> => ({
  ...Object.fromEntries(Array.from({ length: 40 }, (_, index) => [`${run}/small/${index}`, `value ${index}`])),
  [`${run}/empty`]: '',
  [`${run}/large/early`]: largeValue(300),
  [`${run}/large/late`]: largeValue(900),
  [`${run}/ttl/long`]: 'not soon',
  [`${run}/counter`]: '1'
})

const QUEUE = 'mail'
/** The key that `writeRecords` leaves behind. */
export const EPHEMERAL_KEY = 'online/writer'

/** Writes three jobs, each with its state as its ID and value. */
export async function writeJobs(client: Client): Promise<void> {
  const queue = client.queue<string>(QUEUE)
  await queue.add('dead', { id: 'dead', attempts: 1 })
  const failed = new AbortController()
  await queue.work(() => Promise.reject(new Error('no such address')), {
    signal: failed.signal,
    onError: () => failed.abort()
  })
  await queue.add('delayed', { id: 'delayed', delayMs: LONG_DELAY_MS })
  await queue.add('waiting', { id: 'waiting' })
}

/** Checks that every job of `writeJobs` is in its state. */
export async function expectJobs(client: Client): Promise<void> {
  const queue = client.queue(QUEUE)
  for (const state of ['waiting', 'delayed', 'dead'])
    assert.partialDeepStrictEqual(await queue.get(state), { state, value: state })
  assert.partialDeepStrictEqual(await queue.counts(), { waiting: 1, delayed: 1, running: 0, dead: 1 })
}

/** Writes those jobs, and an ephemeral key. */
export async function writeRecords(client: Client): Promise<void> {
  await writeJobs(client)
  await client.put(EPHEMERAL_KEY, 'here', { ephemeral: true })
}

/** The keys that one write of a series sets, all to the write's number. */
export const keysOf = (series: string, number: number): string[] =>
  series.includes('/transaction')
    ? Array.from({ length: PARTS }, (_, part) => `${series}/${number}/${part}`)
    : [`${series}/${number}`]

/**
 * @param settle waits until the writes so far are applied
 * @param kill kills every node
 */
export async function writeUntilKilled(
  client: Client,
  run: string,
  { settle, kill }: { readonly settle: () => Promise<unknown>; readonly kill: () => Promise<unknown> }
): Promise<Acknowledged> {
  const contents = fixedContents(run)
  const [late, long, counter] = [`${run}/large/late`, `${run}/ttl/long`, `${run}/counter`]
  const early = Object.keys(contents).filter(key => ![late, long, counter].includes(key))
  await Promise.all([...early, `${run}/deleted`].map(key => client.put(key, contents[key] ?? 'deleted')))
  await client.put(late, 'overwritten')
  await settle()
  await client.del(`${run}/deleted`)
  await client.put(long, contents[long]!, { ttlMs: LONG_TTL_MS })
  await incrementOnce(client, run)

  const acknowledged: Record<string, number> = {}
  const killed = new AbortController()
  const { signal } = killed
  const write = async (series: string): Promise<void> => {
    for (let number = 0; ; acknowledged[series] = ++number) {
      const operations = keysOf(series, number).map(key => ({ type: 'put' as const, key, value: String(number) }))
      await client.batch(operations, { signal })
    }
  }
  const series = ['put', 'transaction'].flatMap(kind => Array.from({ length: WRITERS }, (_, n) => `${run}/${kind}${n}`))
  const writing = Promise.all(series.map(write)).catch((error: unknown) => {
    if (!signal.aborted) throw error
  })
  const killing = async (): Promise<void> => {
    await eventually(WAIT_TIMEOUT_MS, () => Promise.resolve(series.find(name => !(acknowledged[name]! >= WRITES_MIN))))
    await client.put(`${run}/ttl/short`, 'soon gone', { ttlMs: SHORT_TTL_MS })
    await client.put(late, contents[late]!)
    await kill()
    killed.abort()
  }
  await Promise.all([writing, killing()])
  return { ...acknowledged }
}

/** Increments a run's counter. Every call sends the same operation ID, so a later call is a retry of the first. */
export async function incrementOnce(client: Client, run: string): Promise<CommandOutcome> {
  const { clusterId, addresses } = client.view!
  const key = Buffer.from(`${run}/counter`)
  const transport = createWebSocketTransport({ clock: createSystemClock(), log: silentLog })
  await transport.start()
  let outcome: CommandOutcome | undefined
  let refusal = 'no response'
  transport.receive(CHANNELS.client, message => {
    const response = decodeResponse(message)
    if (response.kind === 'ran') outcome = decodeOutcome(response.outcome)
    else refusal = JSON.stringify(response)
  })
  let request = 0
  const send = (address: string): void => {
    const message = encodeRequest({
      kind: 'run',
      request: ++request,
      cluster: clusterNumber(clusterId),
      partition: partitionOf(key, PARTITIONS),
      id: { client: run, number: 1, base: 0 },
      command: `${BUILT_IN}increment`,
      tag: key,
      input: encodeInput({ key, by: 1 })
    })
    transport.connect(address)
    transport.send(address, CHANNELS.client, message)
  }
  try {
    await eventually(WAIT_TIMEOUT_MS, () => {
      if (outcome === undefined) Object.values(addresses).forEach(send)
      return Promise.resolve(outcome === undefined ? refusal : undefined)
    })
    return outcome!
  } finally {
    await transport.close()
  }
}
