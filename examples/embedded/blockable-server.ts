/** Runs server.ts for main.ts, which can block its event loop by sending a number of milliseconds. */
process.on('message', (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms))
process.on('disconnect', () => process.exit(1))
process.channel!.unref()

await import('./server.ts')
