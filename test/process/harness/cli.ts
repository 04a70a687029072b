/**
 * Runs the built CLI as a process, for tests that need more than the test kit's `runCli`: the running process, Node.js
 * options, a working directory or `COTERIE_*` variables.
 */
import { type ChildProcessWithoutNullStreams, spawn, type SpawnOptionsWithoutStdio } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { CLI } from '../../../store/testing/verify/node-process.ts'

export interface Result {
  readonly code: number | null
  readonly stdout: string
  readonly stderr: string
}

export interface Run {
  readonly child: ChildProcessWithoutNullStreams
  readonly result: Promise<Result>
}

interface LaunchOptions extends SpawnOptionsWithoutStdio {
  readonly nodeArgs?: readonly string[]
}

/** The CLI among the compiled modules of another build. For this build, use the test kit's `CLI`. */
export const cliIn = (directory: string): string => join(directory, 'dist/store/cli/main.js')

/** Starts a command, and leaves its standard input open. */
export function launchCli(args: readonly string[], { nodeArgs = [], ...options }: LaunchOptions = {}): Run {
  const child = spawn(process.execPath, [...nodeArgs, CLI, ...args], options)
  return { child, result: resultOf(child) }
}

/** Collects the output of a process until it exits. */
export async function resultOf(child: ChildProcessWithoutNullStreams): Promise<Result> {
  const output = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const)
    child[name].setEncoding('utf8').on('data', (text: string) => {
      output[name] += text
    })
  const [code] = (await once(child, 'close')) as [number | null]
  return { code, ...output }
}
