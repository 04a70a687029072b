/**
 * `npm run model`: runs the model test with one seed after another, each on the next engine and cluster size.
 *
 *     --minutes M      start runs for this long (60)
 *     --seeds N        make N runs instead, however long they take
 *     --first N        the first seed (1)
 *     --seed N         run only this seed
 *     --engine NAME    only level, sqlite or lmdb
 *     --nodes N        only clusters of this size, instead of 1 and 3
 *     --megabytes N    what each run writes (300, 500 or 1,000, by seed)
 *     --release DIR    the nodes run the built package in this directory
 *     --unguarded      the nodes run a copy of this build that breaks rule S39, so runs on LevelDB should fail
 *
 * Prints a line of JSON for each run, and the summary as the last line. It continues after a failure, and then exits
 * with 1. Run it in the root of the repository.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { machineNow } from '../../../store/testing/verify/eventually.ts'
import { loadRelease } from '../../../store/testing/verify/installed-release.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { positiveInteger, positiveNumber, runProgram, UsageError } from '../../program.ts'
import { ENGINES } from './directories.ts'
import { MEGABYTES_MIN, replayCommand, runModel, type RunReport } from './run.ts'
import { buildUnguarded } from './unguarded.ts'

const MEGABYTES = Object.freeze([300, 500, 1000])

const secondsSince = (startedAt: number): number => Math.round((machineNow() - startedAt) / 1000)

function sumsOf(counts: readonly (readonly [name: string, count: number])[]): Record<string, number> {
  const sums: Record<string, number> = {}
  for (const [name, count] of counts) sums[name] = (sums[name] ?? 0) + count
  return sums
}

function summaryOf(reports: readonly RunReport[]): object {
  return {
    runs: reports.length,
    failedSeeds: reports.filter(({ failure }) => failure !== undefined).map(({ seed }) => seed),
    clusters: sumsOf(reports.map(({ engine, nodes }) => [`${engine} x ${nodes}`, 1])),
    writtenMegabytes: reports.reduce((sum, { writtenMegabytes }) => sum + writtenMegabytes, 0),
    outlastedMegabytesMax: Math.max(...reports.map(({ outlastedMegabytes }) => outlastedMegabytes)),
    heldMegabytesMax: Math.max(...reports.map(({ heldMegabytes }) => heldMegabytes)),
    steps: sumsOf(reports.flatMap(({ steps }) => Object.entries(steps)))
  }
}

/** Returns the CLI that the nodes run, and the flag that selects it. */
async function chooseBuild(release: string | undefined, unguarded = false): Promise<{ cli: string; flag: string }> {
  if (release !== undefined && unguarded) throw new UsageError('--release and --unguarded exclude each other')
  if (release !== undefined) return { cli: (await loadRelease(release)).cli, flag: ` --release ${release}` }
  if (!unguarded) return { cli: CLI, flag: '' }
  const directory = mkdtempSync(join(tmpdir(), 'coterie-unguarded-'))
  process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }))
  buildUnguarded(directory)
  return { cli: (await loadRelease(directory)).cli, flag: ' --unguarded' }
}

async function main(): Promise<number> {
  const text = { type: 'string' } as const
  const numbers = { minutes: text, seeds: text, first: text, seed: text, nodes: text, megabytes: text }
  const { values } = parseArgs({ options: { ...numbers, engine: text, release: text, unguarded: { type: 'boolean' } } })
  const integer = (name: keyof typeof numbers): number | undefined =>
    values[name] === undefined ? undefined : positiveInteger(name, values[name])
  const minutes = positiveNumber('minutes', values.minutes ?? '60')
  const [onlySeed, onlyNodes, givenMegabytes] = [integer('seed'), integer('nodes'), integer('megabytes')]
  const first = onlySeed ?? integer('first') ?? 1
  const runs = onlySeed === undefined ? integer('seeds') : 1
  const engines = ENGINES.filter(engine => engine === (values.engine ?? engine))
  if (engines.length === 0) throw new UsageError(`--engine must be one of ${ENGINES.join(', ')}`)
  if (givenMegabytes !== undefined && givenMegabytes < MEGABYTES_MIN)
    throw new UsageError(`--megabytes must be at least ${MEGABYTES_MIN}, or the collector may have nothing to do`)
  const sizes = onlyNodes === undefined ? [1, 3] : [onlyNodes]
  const clusters = engines.flatMap(engine => sizes.map(nodes => ({ engine, nodes })))
  const { cli, flag } = await chooseBuild(values.release, values.unguarded)

  const reports: RunReport[] = []
  const startedAt = machineNow()
  do {
    const runStartedAt = machineNow()
    const seed = first + reports.length
    const megabytes = givenMegabytes ?? new SeededRandom(seed).fork('megabytes').pick(MEGABYTES)
    const report = await runModel({ ...clusters[(seed - 1) % clusters.length]!, seed, megabytes }, cli)
    reports.push(report)
    const replay = report.failure === undefined ? undefined : replayCommand(report) + flag
    console.log(JSON.stringify({ ...report, replay, seconds: secondsSince(runStartedAt) }))
  } while (runs === undefined ? secondsSince(startedAt) < 60 * minutes : reports.length < runs)
  console.log(JSON.stringify({ ...summaryOf(reports), seconds: secondsSince(startedAt) }))
  return reports.some(({ failure }) => failure !== undefined) ? 1 : 0
}

await runProgram(main)
