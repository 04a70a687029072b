/**
 * Generates a fixture of killed-release.test.ts with the nodes and the client of this checkout. It includes jobs, an
 * ephemeral key and a backup. After a build, run:
 *
 *     node dist/test/process/programs/killed-release-program.js test/fixtures/killed-VERSION.tar.gz
 *
 * The moment of the kill is left to chance, so it repeats the run until every directory holds unapplied entries and an
 * open transaction.
 */
import { execFileSync } from 'node:child_process'
import { cp, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { connect } from '../../../store/client/connect.ts'
import { plainEntry } from '../../../store/server/log/entries.ts'
import { decodeRecord, isRecordKey, SLOT_COUNT_KEY } from '../../../store/protocol/transaction-records.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { ProcessCluster } from '../../../store/testing/verify/process-cluster.ts'
import { StoppedDirectory } from '../../../store/testing/verify/stopped-directory.ts'
import { NODES, PARTITIONS, writeRecords, writeUntilKilled } from '../harness/killed-release-workload.ts'

const ATTEMPTS_MAX = 20

const [archive] = process.argv.slice(2)
if (archive === undefined) throw new Error('name the archive to write')

/** Counts what the kill interrupted. Reads a copy, because opening a directory recovers it. */
async function inspect(directory: string): Promise<Record<'unapplied' | 'prepared' | 'decision', number>> {
  await cp(directory, `${directory}-copy`, { recursive: true })
  const stopped = await StoppedDirectory.open(`${directory}-copy`)
  const found = { unapplied: 0, prepared: 0, decision: 0 }
  for (const { state, entries } of stopped.partitions.values()) {
    found.unapplied += entries.filter(({ seq }) => seq > state.applied).length
    const records = new Map<string, Uint8Array | undefined>()
    for (const { body } of entries.map(plainEntry)) {
      for (const operation of (body.kind === 'write' && body.operations) || []) {
        if (!isRecordKey(operation.key) || Buffer.compare(operation.key, SLOT_COUNT_KEY) === 0) continue
        records.set(Buffer.from(operation.key).toString(), operation.kind === 'put' ? operation.value : undefined)
      }
    }
    for (const record of records.values()) if (record !== undefined) found[decodeRecord(record).kind]++
  }
  await stopped.close()
  return found
}

async function generate(archive: string): Promise<boolean> {
  const cluster = await ProcessCluster.form({ nodes: NODES, partitions: PARTITIONS, waitsForMissingNodes: true })
  try {
    const client = await connect([...cluster.addresses])
    const settle = async (): Promise<void> => {
      await cluster.idle(client)
      await writeRecords(client)
      execFileSync(process.execPath, [CLI, 'backup', join(cluster.root, 'backup'), '--node', cluster.address(0)])
    }
    const acknowledged = await writeUntilKilled(client, 'old', {
      settle,
      kill: () => cluster.killAll()
    }).finally(() => client.close())
    const names = cluster.addresses.map((_, index) => `node-${index}`)
    const found = await Promise.all(names.map(name => inspect(join(cluster.root, name))))
    console.log(found)
    if (found.some(counts => Object.values(counts).includes(0))) return false
    await writeFile(join(cluster.root, 'acknowledged.json'), JSON.stringify(acknowledged))
    const members = ['acknowledged.json', ...names, 'backup']
    // LevelDB's LOG names paths of the machine.
    execFileSync('tar', ['-czf', archive, '--exclude', 'LOG*', '-C', cluster.root, ...members])
    return true
  } finally {
    await cluster.close()
  }
}

for (let attempt = 1; !(await generate(archive)); attempt++)
  if (attempt === ATTEMPTS_MAX) throw new Error(`none of ${ATTEMPTS_MAX} kills interrupted a transaction`)
