/** Imports a user's module outside the main thread of the user's program. */

/** For the failure to find the script of a thread or a child process. */
export const BUNDLE_ADVICE = 'in a bundled program, mark coterie as external'

/** Returns the namespace of a JavaScript or TypeScript module. Bundlers leave this import alone. */
export async function importUserModule(url: string): Promise<Readonly<Record<string, unknown>>> {
  return await import(/* webpackIgnore: true */ /* @vite-ignore */ url)
}
