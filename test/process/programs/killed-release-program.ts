/**
 * Generates a fixture of killed-release.test.ts with the nodes and the client of this checkout. It includes jobs, an
 * ephemeral key, the records of level 7 and a backup. After a build, run:
 *
 *     node dist/test/process/programs/killed-release-program.js test/fixtures/killed-VERSION.tar.gz
 *
 * The moment of the kill is left to chance, so it repeats the run until every directory holds unapplied entries and an
 * open transaction, and most of them an increment and a command's job that are prepared.
 */
import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { cp, mkdtempDisposable, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { connect } from '../../../store/client/connect.ts'
import { plainEntry } from '../../../store/server/log/entries.ts'
import { isJobValueKey } from '../../../store/protocol/queue/queue-records.ts'
import { decodeRecord, isRecordKey, SLOT_COUNT_KEY } from '../../../store/protocol/transaction-records.ts'
import { runCli } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { StoppedDirectory } from '../../../store/testing/verify/stopped-directory.ts'
import {
  type Acknowledged,
  NODES,
  PARTITIONS,
  writeRecords,
  writeUntilKilled
} from '../harness/killed-release-workload.ts'
import { writeLevel7Records, writeLevel7Series } from '../harness/level-7-records.ts'
import type { FakeMachine } from './fake-machine.ts'

const ATTEMPTS_MAX = 20
const COMMANDS = fileURLToPath(new URL('upgrade-commands.js', import.meta.url))

type Interrupted = Record<'unapplied' | 'prepared' | 'decision' | 'increments' | 'jobs', number>

const [archive] = process.argv.slice(2)
if (archive === undefined) throw new Error('name the archive to write')

// On the boot that has generated a fixture, the nodes would measure their downtime by the machine's uptime.
await using folder = await mkdtempDisposable(join(tmpdir(), 'coterie-machine-'))
const machine: FakeMachine = { bootId: randomUUID(), bootedAtMs: 0, aheadMs: 0 }
process.env['FAKE_MACHINE'] = join(folder.path, 'machine')
await writeFile(process.env['FAKE_MACHINE'], JSON.stringify(machine))

/** Counts what the kill interrupted. Reads a copy, because opening a directory recovers it. */
async function inspect(directory: string): Promise<Interrupted> {
  await cp(directory, `${directory}-copy`, { recursive: true })
  const stopped = await StoppedDirectory.open(`${directory}-copy`)
  const found = { unapplied: 0, prepared: 0, decision: 0, increments: 0, jobs: 0 }
  for (const { state, entries } of stopped.partitions.values()) {
    found.unapplied += entries.filter(({ seq }) => seq > state.applied).length
    const records = new Map<string, Uint8Array | undefined>()
    for (const { body } of entries.map(plainEntry)) {
      for (const operation of (body.kind === 'write' && body.operations) || []) {
        if (!isRecordKey(operation.key) || Buffer.compare(operation.key, SLOT_COUNT_KEY) === 0) continue
        records.set(Buffer.from(operation.key).toString(), operation.kind === 'put' ? operation.value : undefined)
      }
    }
    for (const bytes of records.values()) {
      if (bytes === undefined) continue
      const record = decodeRecord(bytes)
      found[record.kind]++
      if (record.kind !== 'prepared') continue
      found.increments += record.steps.filter(({ kind }) => kind === 'increment').length
      found.jobs += record.steps.filter(({ key }) => isJobValueKey(key)).length
    }
  }
  await stopped.close()
  return found
}

async function generate(archive: string): Promise<boolean> {
  const cluster = await ProcessCluster.form({
    nodes: NODES,
    partitions: PARTITIONS,
    waitsForMissingNodes: true,
    args: ['--commands', COMMANDS],
    nodeArgs: ['--import', new URL('fake-machine.js', import.meta.url).href]
  })
  try {
    const client = await connect([...cluster.addresses])
    const killed = new AbortController()
    let series: Promise<Acknowledged> | undefined
    const settle = async (): Promise<void> => {
      await cluster.idle(client)
      await writeRecords(client)
      await writeLevel7Records(client, cluster.address(0))
      const { code, stderr } = await runCli(['backup', join(cluster.root, 'backup'), '--node', cluster.address(0)])
      if (code !== 0) throw new Error(stderr)
      series = writeLevel7Series(client, killed.signal)
    }
    const acknowledged = await writeUntilKilled(client, 'old', {
      settle,
      kill: () => cluster.killAll().finally(() => killed.abort())
    }).finally(() => client.close())
    const names = cluster.addresses.map((_, index) => `node-${index}`)
    const found = await Promise.all(names.map(name => inspect(join(cluster.root, name))))
    console.log(found)
    if (found.some(({ unapplied, prepared, decision }) => [unapplied, prepared, decision].includes(0))) return false
    // A record in a majority of the logs outlasts the restart.
    if (found.filter(({ increments, jobs }) => increments > 0 && jobs > 0).length <= NODES / 2) return false
    await writeFile(join(cluster.root, 'acknowledged-7.json'), JSON.stringify(await series))
    await writeFile(join(cluster.root, 'acknowledged.json'), JSON.stringify(acknowledged))
    const members = ['acknowledged.json', 'acknowledged-7.json', ...names, 'backup']
    // LevelDB's LOG names paths of the machine.
    execFileSync('tar', ['-czf', archive, '--exclude', 'LOG*', '-C', cluster.root, ...members])
    return true
  } finally {
    await cluster.close()
  }
}

for (let attempt = 1; !(await generate(archive)); attempt++)
  if (attempt === ATTEMPTS_MAX) throw new Error(`none of ${ATTEMPTS_MAX} kills interrupted a transaction`)
