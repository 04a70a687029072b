/** Starts the peer process of a measurement. */
import { type ChildProcess, fork } from 'node:child_process'

export interface OtherEnd<Where> {
  /** The address or port that the process reported when it was ready. */
  readonly where: Where
  stop(): void
}

/** @throws {Error} if the process exits before it is ready */
export async function startOtherEnd<Where>(
  program: 'level-sender-process',
  args: readonly string[] = []
): Promise<OtherEnd<Where>> {
  const child: ChildProcess = fork(new URL(`./${program}${import.meta.url.slice(-3)}`, import.meta.url), args)
  const where = await new Promise<Where>((resolve, reject) => {
    child.once('message', message => {
      resolve(message as Where)
    })
    child.once('error', reject)
    child.once('exit', code => {
      reject(new Error(`${program} exited with code ${code} before it was ready`))
    })
  })
  return {
    where,
    stop: () => {
      child.kill()
    }
  }
}
