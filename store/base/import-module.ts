/** Imports a user's module outside the main thread of the user's program. */
import { codeOf } from './files.ts'

/** For the failure to find the script of a thread or a child process. */
export const BUNDLE_ADVICE = 'in a bundled program, mark coterie as external'

/** Returns the namespace of a JavaScript or TypeScript module. */
export async function importUserModule(url: string): Promise<Readonly<Record<string, unknown>>> {
  await registerTsx(url)
  return await importModule(url)
}

/**
 * Lets tsx compile the module, if the process runs under tsx, or if the runtime cannot run that TypeScript file itself.
 * On Node.js 20, tsx registers itself only in the main thread, and Vitest's transforms never reach another thread.
 */
async function registerTsx(url: string): Promise<void> {
  // The tsx command passes the URL of its loader, which may be outside the project.
  const loader = process.execArgv.find(flag => /^file:.*\/tsx\/dist\/loader\.mjs$/.test(flag))
  const runsTypeScript =
    Reflect.get(process.features, 'typescript') || 'bun' in process.versions || 'deno' in process.versions
  if (loader === undefined && (runsTypeScript || !/\.[cm]?ts$/.test(new URL(url).pathname))) return
  try {
    for (const api of ['cjs/api', 'esm/api']) {
      const { register } = await importModule(loader?.replace(/loader\.mjs$/, `${api}/index.mjs`) ?? `tsx/${api}`)
      if (typeof register === 'function') register()
    }
  } catch (error) {
    // Another loader may be registered. If not, importing the module fails with advice.
    if (codeOf(error) !== 'ERR_MODULE_NOT_FOUND') throw error
  }
}

async function importModule(url: string): Promise<Readonly<Record<string, unknown>>> {
  return await import(/* webpackIgnore: true */ /* @vite-ignore */ url)
}
