#!/usr/bin/env node
/** The entry point of the `coterie` executable. It sets up a node's process in ways that a library must not. */
import { setFlagsFromString } from 'node:v8'
import { catchSignals } from './base/signals.ts'

/**
 * V8 counts buffers towards the heap growth that triggers a full collection. A node has a small heap and handles many
 * buffers, so with large values it would spend 40% of its CPU time re-marking the same objects. This value is the
 * largest growth that V8 would choose by itself. An operator's own flag takes precedence.
 */
const HEAP_GROWTH_PERCENT = 300

if (process.argv[2] === 'start') {
  // Loading the program takes a few hundred milliseconds. Catch signals first so that an early one still exits cleanly.
  catchSignals()
  if (!process.execArgv.some(flag => /^--heap[-_]growing[-_]percent/.test(flag)))
    setFlagsFromString(`--heap-growing-percent=${HEAP_GROWTH_PERCENT}`)
}
await import('./program.ts')
