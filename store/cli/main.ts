#!/usr/bin/env node
/** The entry point of the `coterie` executable. */
import { collectLessOften } from './heap.ts'
import { catchSignals } from './signals.ts'

if (process.argv[2] === 'start') {
  // Loading the program takes a few hundred milliseconds. Catch signals first so that an early one still exits cleanly.
  catchSignals()
  collectLessOften()
  // Storage engines create their files in native code, where only the umask can make them private.
  process.umask(0o077)
}
await import('./program.ts')
