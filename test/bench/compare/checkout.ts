/** Finds the parts of a built checkout of this repository. */
import { existsSync, realpathSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Store from '../../../store/index.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { UsageError } from '../../program.ts'

export const THIS_CHECKOUT = join(CLI, '../../../..')

export const cliOf = (root: string): string => join(root, 'dist/store/cli/main.js')

/** The path of a built module of this folder, for another process to run. */
export const builtModule = (name: string): string => join(THIS_CHECKOUT, `dist/test/bench/compare/${name}.js`)

export const importStore = (root: string): Promise<typeof Store> =>
  import(pathToFileURL(join(root, 'dist/store/index.js')).href) as Promise<typeof Store>

/** Returns the real path of a checkout. @throws {UsageError} if it has not been built */
export function findCheckout(directory: string): string {
  if (!existsSync(cliOf(directory)))
    throw new UsageError(`--against: ${cliOf(directory)} does not exist. Run npm ci in that checkout`)
  return realpathSync(directory)
}
