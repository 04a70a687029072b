/** Locates external programs that some tests need. Without its program a test is skipped, which fails CI. */
import { accessSync, constants } from 'node:fs'
import { delimiter, join } from 'node:path'

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK)
    return true
  } catch {
    return false
  }
}

/** Returns the path of the first program found on the PATH or in /usr/sbin, where Debian installs nginx. */
export const findProgram = (...names: string[]): string | undefined =>
  [...(process.env['PATH'] ?? '').split(delimiter), '/usr/sbin']
    .flatMap(folder => names.map(name => join(folder, name)))
    .find(isProgram)
