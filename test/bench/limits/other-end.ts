/** Starts the peer process of a measurement. */
import { type ChildProcess, fork } from 'node:child_process'

export interface OtherEnd<Where> {
  /** The address or port that the process reported when it was ready. */
  readonly where: Where
  stop(): void
}

/**
 * Always runs the built program, because tests run from source and Node.js 20 cannot execute TypeScript.
 * @throws {Error} if the process exits before it is ready
 */
export async function startOtherEnd<Where>(
  program: 'level-sender-process',
  args: readonly string[] = []
): Promise<OtherEnd<Where>> {
  const folder = import.meta.url.endsWith('.ts') ? '../../../dist/test/bench/limits' : '.'
  const child: ChildProcess = fork(new URL(`${folder}/${program}.js`, import.meta.url), args)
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
