/** `coterie secret` and `coterie token` leave no credential in a file that other users can read. */
import {
  chmodSync,
  closeSync,
  fstatSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, onTestFinished, test } from 'vitest'
import { createSecret } from '../../../../../store/index.ts'
import { POSIX } from '../../../../platform.ts'
import { runInTerminal } from '../terminal.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-credentials-'))
afterAll(() => rmSync(folder, { recursive: true }))
const secretFile = join(folder, 'given')
writeFileSync(secretFile, createSecret())

describe.runIf(POSIX).each([
  ['secret', []],
  ['token', ['app', '--secret-file', secretFile, '--monitor']]
])('coterie %s', (command, args) => {
  test('--out creates a private file, prints no credential, and never replaces a file', async () => {
    const file = join(folder, command)
    const { code, out } = await runInTerminal([command, ...args, '--out', file, '--json'])
    expect([code, JSON.parse(out.join())]).toMatchObject([0, { ok: true, file }])
    const text = readFileSync(file, 'utf8')
    expect(text).toMatch(new RegExp(`^coterie-${command}-\\S+\\n$`))
    expect(out.join()).not.toContain(text.trim())
    expect(statSync(file).mode & 0o777).toBe(0o600)

    const again = await runInTerminal([command, ...args, '--out', file])
    expect([again.code, again.errors.join()]).toEqual([2, expect.stringContaining('already exists')])
    expect(readFileSync(file, 'utf8')).toBe(text)
  })

  test.each([[[]], [['--json']]])('makes a file on standard output private before it writes: %j', async flags => {
    const file = join(folder, `redirected-${command}`)
    const outputDescriptor = openSync(file, 'w')
    onTestFinished(() => closeSync(outputDescriptor))
    chmodSync(file, 0o664)
    const modes: number[] = []
    const out = (): void => void modes.push(fstatSync(outputDescriptor).mode & 0o777)
    expect((await runInTerminal([command, ...args, ...flags], { outputDescriptor, out })).code).toBe(0)
    expect(modes).toEqual([0o600])
  })
})
