/** Tests that the exit code of a command depends on whether its output was written. */
import { closeSync, openSync } from 'node:fs'
import { Socket } from 'node:net'
import { devNull } from 'node:os'
import { Writable } from 'node:stream'
import { expect, test, vi } from 'vitest'
import { secretCommand } from '../../../../../store/cli/commands/access.ts'
import { OutputStream } from '../../../../../store/cli/base/output.ts'
import { runInTerminal } from '../terminal.ts'

/** A pipe whose writes fail with `code`. */
function brokenPipe(code: string): OutputStream {
  const socket = Object.assign(new Socket(), { fd: 1 })
  socket._write = (_chunk, _encoding, done) => done(Object.assign(new Error(`write ${code}`), { code }))
  return new OutputStream(socket, 'standard output')
}

async function runInto(output: OutputStream, args: readonly string[]): Promise<{ code: number; errors: string[] }> {
  const { code, errors } = await runInTerminal(args, {
    out: line => output.write(`${line}\n`),
    write: bytes => output.write(bytes),
    drained: () => output.drained(),
    flushed: () => output.flushed()
  })
  return { code, errors }
}

test.each(['--version', 'help', 'scan --help', 'secret --json', 'completion bash'])(
  'coterie %s fails if its output cannot be written',
  async line => {
    const fd = openSync(devNull, 'r')
    const readOnly = new OutputStream(Object.assign(new Writable(), { fd }), 'standard output')
    const { code, errors } = await runInto(readOnly, line.split(' '))
    closeSync(fd)
    expect(code).toBe(1)
    expect(errors).toEqual([
      expect.stringMatching(/^EBADF: cannot write to standard output: /),
      expect.stringMatching(/^next: the output is incomplete/)
    ])
  }
)

test('a closed pipe is not a failure, but other errors of a pipe are', async () => {
  expect(await runInto(brokenPipe('EPIPE'), ['help'])).toEqual({ code: 0, errors: [] })
  expect(await runInto(brokenPipe('ETIMEDOUT'), ['help'])).toMatchObject({ code: 1 })
})

test('a closed pipe does not hide the exit code of a command', async () => {
  const failing = vi.spyOn(secretCommand, 'run').mockImplementation(async (_given, terminal) => {
    terminal.out('damage found')
    return 1
  })
  const result = await runInto(brokenPipe('EPIPE'), ['secret'])
  failing.mockRestore()
  expect(result).toEqual({ code: 1, errors: [] })
})
