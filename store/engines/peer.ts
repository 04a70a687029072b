/** Loads the package behind an engine. It is an optional peer dependency, which the user has to install. */
import { createRequire } from 'node:module'
import { StoreError } from '../errors.ts'

/** @throws {StoreError} STORE_ENGINE_MISSING if the package is not installed or cannot be loaded */
export function loadPeer(engine: string, name: string, require = createRequire(import.meta.url)): unknown {
  try {
    return require(name)
  } catch (cause) {
    const [reason] = String((cause as Error).message).split('\n')
    const problem =
      reason === `Cannot find module '${name}'`
        ? `is not installed: run npm install ${name}`
        : `cannot be loaded (${reason}): reinstall it on this machine with npm install ${name}`
    throw new StoreError('STORE_ENGINE_MISSING', `the ${engine} engine needs the package ${name}, which ${problem}`, {
      cause
    })
  }
}
