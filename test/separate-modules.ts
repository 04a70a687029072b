/** Builds copies of the package whose modules can be patched one by one, unlike the chunks in `dist/`. */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'

/** Creates a working package in `directory` from the built checkout at `root`. */
export function buildSeparateModules(directory: string, root = '.'): void {
  for (const name of ['package.json', 'dist/prebundled', 'dist/store/http/page'])
    cpSync(join(root, name), join(directory, name), { recursive: true })
  // The source names the scripts of its threads relative to itself, and only the bundler adjusts those paths.
  mkdirSync(join(directory, 'dist/dist'))
  for (const name of ['dist/prebundled', 'dist/store'])
    symlinkSync(resolve(directory, name), join(directory, 'dist', name), 'junction')
  symlinkSync(resolve(root, 'node_modules'), join(directory, 'node_modules'), 'junction')
  const compiler = ['node_modules/typescript-native/bin/tsc', '-p', 'test/build-scripts/tsconfig.package.json']
  const options = ['--noCheck', '--declaration', 'false', '--outDir', resolve(directory, 'dist')]
  execFileSync(process.execPath, [...compiler, ...options], { cwd: root, stdio: 'inherit' })
}
