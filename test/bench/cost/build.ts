/**
 * Loads the build of a checkout, on the timers of a lockstep. It need not be the checkout that the meter belongs to.
 *
 * The meter's process must not import a node's code in another way, because that code creates a clock as it loads.
 */
import { existsSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import timers from 'node:timers'
import { pathToFileURL } from 'node:url'
import type * as Environment from '../../../membership/environment/index.ts'
import type * as RealTimers from '../../../membership/environment/real-timers.ts'
import type * as Transport from '../../../membership/transport/index.ts'
import type * as Store from '../../../store/index.ts'
import type * as Segments from '../../../store/server/storage/leveldb/segment-files.ts'
import type * as ThreadPool from '../../../store/server/storage/base/thread-pool.ts'
import type { Lockstep } from './lockstep.ts'

/** The longest delay that Node.js accepts, which is 24 days. */
const NEVER_MS = 2 ** 31 - 1

export interface Build {
  readonly environment: typeof Environment
  readonly transport: typeof Transport
  readonly store: typeof Store
  readonly segments: typeof Segments
  readonly threadPool: typeof ThreadPool
}

export async function loadBuild(root: string, { now, after, immediate }: Lockstep): Promise<Build> {
  /** @param formerPath where release 0.7.0 has the module */
  const load = <Module>(path: string, formerPath = path): Promise<Module> => {
    const [file, former] = [join(root, 'dist', `${path}.js`), join(root, 'dist', `${formerPath}.js`)]
    return import(pathToFileURL(existsSync(file) ? file : former).href) as Promise<Module>
  }
  // Every clock rests on these timers, also those that no environment provides, such as the thread pool's.
  const { realTimers } = await load<typeof RealTimers>('membership/environment/real-timers')
  Object.assign(realTimers, { now, after, immediate })
  // If the two functions differed, the product would assume fake timers, and race them against each other.
  Object.assign(globalThis, { setImmediate: immediate })
  // LevelDB's info log and file modes are tended on real intervals, which would fire more often on a slow machine.
  Object.assign(timers, { setInterval: (task: () => void) => setInterval(task, NEVER_MS) })
  syncBuiltinESMExports()
  return {
    environment: await load('membership/environment/index'),
    transport: await load('membership/transport/index'),
    store: await load('store/index'),
    segments: await load('store/server/storage/leveldb/segment-files', 'store/storage/segments/segment-files'),
    threadPool: await load('store/server/storage/base/thread-pool', 'store/storage/thread-pool')
  }
}
