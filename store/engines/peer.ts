/** Loads the package behind an engine. It is an optional peer dependency, which the user has to install. */
import { createRequire } from 'node:module'
import { StoreError } from '../base/errors.ts'

/** A node that restarts must not depend on the module cache, or on files that a deploy has removed. */
const loaded = new Map<string, unknown>()

/** @throws {StoreError} STORE_ENGINE_MISSING if the package is not installed or cannot be loaded */
export function loadPeer(engine: string, name: string, require = createRequire(import.meta.url)): unknown {
  try {
    if (!loaded.has(name)) loaded.set(name, require(name))
    return loaded.get(name)
  } catch (cause) {
    // The code is MODULE_NOT_FOUND also if a dependency of the package is missing. Only the message names the module.
    const [reason] = String((cause as Error).message).split('\n')
    const isAbsent =
      reason === `Cannot find module '${name}'` ||
      (cause as { readonly pnpCode?: unknown }).pnpCode === 'MISSING_PEER_DEPENDENCY' // Yarn's Plug'n'Play
    const problem = isAbsent
      ? `is not installed: run npm install ${name}`
      : `cannot be loaded (${reason}): reinstall it on this machine with npm install ${name}`
    throw new StoreError('STORE_ENGINE_MISSING', `the ${engine} engine needs the package ${name}, which ${problem}`, {
      cause
    })
  }
}
