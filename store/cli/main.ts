#!/usr/bin/env node
/** The entry point of the `coterie` executable. */
import { catchSignals } from './base/signals.ts'

// Loading the program takes a few hundred milliseconds. Catch signals first so that an early one still exits cleanly.
if (process.argv[2] === 'start') catchSignals()
await import('./program.ts')
