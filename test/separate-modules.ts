/** Builds copies of the package whose modules can be patched one by one, unlike the chunks in `dist/`. */
import { execFileSync } from 'node:child_process'
import { cpSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'

/** Creates a working package in `directory` from the built checkout at `root`. */
export function buildSeparateModules(directory: string, root = '.'): void {
  for (const name of ['package.json', 'dist/prebundled', 'dist/store/http/page'])
    cpSync(join(root, name), join(directory, name), { recursive: true })
  // The source names this script relative to itself, and only the bundler adjusts that path.
  const script = 'dist/prebundled/index-thread.cjs'
  cpSync(join(root, script), join(directory, 'dist', script))
  symlinkSync(resolve(root, 'node_modules'), join(directory, 'node_modules'), 'junction')
  const compiler = ['node_modules/typescript-native/bin/tsc', '-p', 'test/build-scripts/tsconfig.package.json']
  const options = ['--noCheck', '--declaration', 'false', '--outDir', resolve(directory, 'dist')]
  execFileSync(process.execPath, [...compiler, ...options], { cwd: root, stdio: 'inherit' })
}
