/** Sleeping and polling in real time, for code that waits on other processes. */
import { createSystemClock, delay } from '../../../membership/environment/index.ts'

const POLL_MS = 100

/**
 * The default timeout. Its only purpose is to end a hang, so it is generous: a step that takes a few seconds on an idle
 * machine takes several times as long on a slow or busy machine.
 */
export const WAIT_TIMEOUT_MS = 120_000

const clock = createSystemClock()

/** Milliseconds by the machine's monotonic clock. Unlike `Clock.now`, it can be compared between processes. */
export const machineNow = (): number => Number(process.hrtime.bigint()) / 1e6

/** @throws the reason of `signal`, as soon as it is aborted */
export async function sleep(milliseconds: number, signal?: AbortSignal): Promise<void> {
  await delay(clock, milliseconds, signal)
  signal?.throwIfAborted()
}

/**
 * Polls `check` until it returns undefined. Until then, `check` returns a description of what is still missing.
 * @throws {Error} on timeout, with the last description
 */
export async function eventually(timeoutMs: number, check: () => Promise<string | undefined>): Promise<void> {
  const deadline = clock.now() + timeoutMs
  for (;;) {
    const missing = await check()
    if (missing === undefined) return
    if (clock.now() > deadline) throw new Error(`timed out after ${timeoutMs} ms: ${missing}`)
    await sleep(POLL_MS)
  }
}
