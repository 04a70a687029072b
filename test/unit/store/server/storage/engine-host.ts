/**
 * A simulated machine with one data directory, for tests of the storage engine.
 *
 * Owns the simulation, and the database and the engine of the running process.
 */
import assert from 'node:assert/strict'
import type { Database, Environment } from '../../../../../membership/environment/environment.ts'
import type { StoreError } from '../../../../../store/base/errors.ts'
import { type OpenedStore, openStore } from '../../../../../store/server/storage/directory/open.ts'
import type { Disk } from '../../../../../store/testing/world/disk.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'
import { SimulatedSegments } from './simulated-segments.ts'

/** Where the segments are: in files, or in the database of a storage plugin. */
export type SegmentPlace = 'files' | 'database'
export const PLACES: readonly SegmentPlace[] = ['files', 'database']

export type DiskFault = 'full disk' | 'failed sync'

export interface RunningStore extends OpenedStore {
  readonly database: Database
}

const [HOST, DIRECTORY] = ['host', 'data']

export class EngineHost {
  readonly simulation: Simulation
  readonly files: SimulatedSegments
  readonly disk: Disk
  readonly place: SegmentPlace
  readonly #logDiskBytes: number

  constructor(seed: number, place: SegmentPlace, logDiskBytes: number) {
    // A plugin's synced batch must cover all earlier ones, which LevelDB's does not when it rotates its log.
    this.simulation = new Simulation({
      seed,
      disk: { readsAtOnce: true, rotationProbability: place === 'files' ? 0.1 : 0 }
    })
    this.files = new SimulatedSegments(this.simulation.random.fork('files'))
    this.disk = this.simulation.disk(HOST, DIRECTORY)
    this.place = place
    this.#logDiskBytes = logDiskBytes
  }

  /** The environment of the running process. Starts a process if there is none. */
  get environment(): Environment {
    return this.simulation.environment(HOST)
  }

  /** The fault lasts until the next crash at most. */
  breakDisk(fault: DiskFault): void {
    if (fault === 'full disk') this.disk.full = this.files.isFull = true
    else if (this.place === 'files' && this.simulation.random.chance(0.7)) this.files.failsNextSync = true
    else this.disk.failNextSync()
  }

  /** Opens the directory as a node does. The caller runs the simulation. */
  async open(log = this.environment.log, progressed?: () => void): Promise<RunningStore> {
    const { clock, random, storage } = this.environment
    const database = storage(DIRECTORY)
    const segmentFiles = { open: () => this.files.open(clock), isPreferred: this.place === 'files' }
    const logDiskBytes = this.#logDiskBytes
    const options = {
      directory: DIRECTORY,
      clusterName: 'test',
      durability: 'sync',
      bootId: undefined,
      logDiskBytes
    } as const
    return { database, ...(await openStore({ clock, random, log, database, segmentFiles, progressed }, options)) }
  }

  /** Runs at most `count` events, each of which is a timer or one step of an operation on the disk. */
  async runEvents(count: number, until: () => boolean): Promise<void> {
    const last = this.simulation.eventCount + count
    await this.simulation.run({ until: () => this.simulation.eventCount >= last || until(), everyMs: 0 })
  }

  /**
   * Starts opening the directory, and stops after a number of events. The caller then kills the process.
   * @param fault continues with this fault instead, which may make the open fail but must never count as damage
   */
  async interruptOpening(events: number, fault?: DiskFault): Promise<void> {
    const outcomes: unknown[] = []
    this.open().then(
      () => outcomes.push('open'),
      (error: unknown) => outcomes.push(error)
    )
    await this.runEvents(events, () => outcomes.length > 0)
    assert.equal(outcomes[0] ?? 'open', 'open')
    if (fault === undefined) return
    this.breakDisk(fault)
    await this.runEvents(Infinity, () => outcomes.length > 0)
    if (outcomes[0] === 'open') return
    assert.equal((outcomes[0] as StoreError).code, 'STORE_DIRECTORY_INVALID')
    assert.equal(this.files.openAppenders, 0)
  }

  /** Kills the process or cuts the power. Afterwards the disk works again. */
  crash(losesPower: boolean): void {
    this.simulation.host(HOST).crash({ losesUnsynced: losesPower })
    this.files.crash(losesPower)
    this.disk.full = this.files.isFull = this.files.failsNextSync = false
  }
}
