/** Runs the CLI in the test's own process, on a terminal that records the output. */
import type { Terminal } from '../../../../store/cli/base/command.ts'
import { run } from '../../../../store/cli/run.ts'

interface Output {
  /** Standard output: one item for each line, or for each write of raw bytes. */
  readonly out: string[]
  readonly errors: string[]
}

/** By default the terminal is not a TTY, has no input and is never interrupted. */
export function fakeTerminal(overrides: Partial<Terminal> = {}): Output & { terminal: Terminal } {
  const out: string[] = []
  const errors: string[] = []
  const terminal: Terminal = {
    out: line => out.push(line),
    write: bytes => out.push(Buffer.from(bytes).toString()),
    error: line => errors.push(line),
    input: () => Promise.resolve(new Uint8Array()),
    interruption: () => new AbortController().signal,
    ...overrides
  }
  return { terminal, out, errors }
}

export async function runInTerminal(
  args: readonly string[],
  overrides: Partial<Terminal> = {}
): Promise<Output & { code: number }> {
  const { terminal, out, errors } = fakeTerminal(overrides)
  return { code: await run(args, terminal), out, errors }
}

/** Like `runInTerminal`, but returns the lines of both streams as one text, in the order in which they were printed. */
export async function transcriptOf(args: readonly string[]): Promise<{ code: number; text: string }> {
  const { terminal, out } = fakeTerminal()
  const code = await run(args, { ...terminal, error: line => out.push(line) })
  return { code, text: out.join('\n') }
}
