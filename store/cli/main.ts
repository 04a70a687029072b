#!/usr/bin/env node
/**
 * The executable `coterie`.
 *
 * Owns nothing.
 */
import { collectLessOften } from './heap.ts'
import { catchSignals } from './signals.ts'

if (process.argv[2] === 'start') {
  // Loading the program takes some tenths of a second. A node that gets a signal meanwhile also shuts down cleanly.
  catchSignals()
  collectLessOften()
}
await import('./program.ts')
