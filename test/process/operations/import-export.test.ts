/**
 * `coterie import` and `coterie export` as processes, against a node on LevelDB: round trips, pipes, signals and
 * failures.
 */
import { spawn } from 'node:child_process'
import { chmod, chown, mkdtemp, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, test } from 'vitest'
import { silentLog } from '../../../membership/environment/system.ts'
import { type Client, connect, type CoterieNode, startNode } from '../../../store/index.ts'
import { CLI } from '../../../store/testing/verify/node-process.ts'
import { extendedTest } from '../../extended.ts'
import { POSIX } from '../../platform.ts'
import { launchCli, type Result, resultOf } from '../harness/cli.ts'

const HOUR_MS = 3_600_000

let folder: string
let node: CoterieNode
let db: Client<Buffer, Buffer>

async function start(): Promise<void> {
  node = await startNode(
    { directory: join(folder, 'node'), listen: '127.0.0.1:0', found: true, partitions: 8 },
    { log: silentLog }
  )
  db = await connect<Buffer, Buffer>([node.address], {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    deadlineMs: 60_000
  })
}

async function stop(): Promise<void> {
  await db.close()
  await node.close()
}

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'coterie-import-'))
  await start()
})

beforeEach(() => db.clear())

afterAll(async () => {
  await stop()
  await rm(folder, { recursive: true, force: true })
})

const commandLine = (args: readonly string[]): string[] => [...args, '--node', node.address, '--deadline', '60s']

const launch = (...args: string[]) => launchCli(commandLine(args), { cwd: folder })

/** Runs a bash command line in which "$@" is the CLI with `args`. */
const inShell = (line: string, ...args: string[]): Promise<Result> =>
  resultOf(spawn('bash', ['-c', line, 'bash', process.execPath, CLI, ...commandLine(args)], { cwd: folder }))

function run(args: string[], input = ''): Promise<Result> {
  const { child, result } = launch(...args)
  child.stdin.end(input)
  return result
}

const ttlsIn = (lines: string): (number | undefined)[] =>
  lines
    .trimEnd()
    .split('\n')
    .map(line => (JSON.parse(line) as { expiresAt?: string }).expiresAt)
    .map(expiresAt => (expiresAt === undefined ? undefined : Date.parse(expiresAt) - Date.now()))

test('a round trip preserves binary keys, binary values and remaining TTLs, and leaves out locks', async () => {
  await db.put(Buffer.from(''), Buffer.from(''))
  await db.put(Buffer.from('large'), Buffer.alloc(1100 * 1024, 0xfe), { ttlMs: HOUR_MS })
  await db.put(Buffer.from('text\n'), Buffer.from('\ufeff\r\n\0\u2028é'))
  await db.put(Buffer.from([0xff, 0]), Buffer.from([0xc3]), { ttlMs: 2 * HOUR_MS })
  const entries = await db.iterator().all()
  const lock = await db.lock('report')
  const exported = await run(['export', 'all.jsonl', '--json'])
  await lock.release()
  expect(JSON.parse(exported.stdout)).toMatchObject({ ok: true, exported: 4 })
  expect(await readdir(folder)).toEqual(['all.jsonl', 'node'])

  await db.clear()
  expect(await run(['import', 'all.jsonl'])).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^imported 4 records/) as string,
    stderr: ''
  })
  const imported = await db.iterator().all()
  expect(imported.map(entry => entry.map(bytes => bytes.toString('base64')))).toEqual(
    entries.map(entry => entry.map(bytes => bytes.toString('base64')))
  )

  // After a restart the TTLs come from the disk.
  await stop()
  await start()
  for (const lines of [await readFile(join(folder, 'all.jsonl'), 'utf8'), (await run(['export'])).stdout]) {
    expect(ttlsIn(lines).map(ttlMs => ttlMs && Math.round((ttlMs / HOUR_MS) * 4) / 4)).toEqual([
      undefined,
      1,
      undefined,
      2
    ])
  }
})

extendedTest('--prefix is prepended on import and filters on export, and duplicates are reported', async () => {
  await db.put(Buffer.from('other'), Buffer.from('x'))
  const imported = await run(
    ['import', '-', '--key', '${id}', '--prefix', 'p:', '--keep-last', '--json'],
    'id;n\n1;a\n2;b\n1;c\n'
  )
  expect(JSON.parse(imported.stdout)).toMatchObject({
    ok: true,
    imported: 3,
    duplicates: 1,
    duplicateExamples: [{ key: 'p:1', line: 4, record: 3 }]
  })
  const exported = await run(['export', '--prefix', 'p:'])
  expect(
    exported.stdout
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line) as unknown)
  ).toEqual([
    { key: 'p:1', value: '{"id":"1","n":"c"}' },
    { key: 'p:2', value: '{"id":"2","n":"b"}' }
  ])
  expect(exported.stderr).toMatch(/^exported 2 records/)
})

test('a malformed file is imported up to the error, and the error reports the progress', async () => {
  await writeFile(join(folder, 'broken.csv'), 'id,n\n1,a\n2,b\n3,c,x\n4,d\n')
  const { code, stdout, stderr } = await run(['import', 'broken.csv', '--key', '${id}', '--json'])
  expect(code).toBe(1)
  expect(stderr).toMatch(
    /^STORE_INVALID_INPUT: broken.csv, line 4: the row has 3 fields.* 2 records were imported, through line 3\nnext: /
  )
  expect(JSON.parse(stdout)).toMatchObject({
    ok: false,
    code: 'STORE_INVALID_INPUT',
    line: 4,
    imported: 2,
    uncertain: 0,
    definite: false
  })
  expect((await db.keys().all()).map(String)).toEqual(['1', '2'])
})

test.runIf(POSIX)(
  'Ctrl-C stops an import blocked on its pipe with an exact count, and an export exits quietly when its pipe closes',
  async () => {
    const importing = launch('import', '--json')
    importing.child.stdin.write(
      Array.from({ length: 10_500 }, (_, index) => `{"key":"${index}","value":"${'x'.repeat(50)}"}\n`).join('')
    )
    await expect.poll(() => db.has(Buffer.from('0')), { timeout: 60_000 }).toBe(true)
    importing.child.kill('SIGINT')
    const { code, stdout, stderr } = await importing.result
    expect(code).toBe(1)
    expect(stderr).toContain('press Ctrl-C again')
    expect(JSON.parse(stdout)).toMatchObject({
      code: 'STORE_ABORTED',
      imported: (await db.keys().all()).length,
      uncertain: 0
    })

    const exporting = launch('export')
    exporting.child.stdout.destroy()
    expect(await exporting.result).toMatchObject({ code: 0, stderr: '' })
  }
)

test("export rejects a file name that implies another format, and import reports a missing file's code once", async () => {
  expect(await run(['export', 'all.csv'])).toMatchObject({
    code: 2,
    stderr: expect.stringContaining('JSON Lines') as string
  })
  expect(await run(['import', 'absent.jsonl'])).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/^ENOENT: no such file/) as string
  })
})

extendedTest(
  'import strips the single quotes that cmd.exe passes on, and export rejects an empty file name',
  async () => {
    expect(await run(['import', '--key', "'${id}'"], 'id,name\n7,Ada\n')).toMatchObject({ code: 0 })
    expect((await db.keys().all()).map(String)).toEqual(['7'])
    expect(await run(['export', ''])).toMatchObject({
      code: 2,
      stderr: expect.stringContaining('is not a file name') as string
    })
  }
)

extendedTest('the output of scan --json keeps TTLs through an import', async () => {
  await db.put(Buffer.from('expires'), Buffer.from('a'), { ttlMs: HOUR_MS })
  await db.put(Buffer.from('stays'), Buffer.from('b'))
  const { stdout } = await run(['scan', '--json'])
  expect(await run(['import', '--prefix', 'copy/'], stdout)).toMatchObject({ code: 0, stderr: '' })
  expect((await db.getEntry(Buffer.from('copy/expires')))!.ttlMs).toBeGreaterThan(HOUR_MS / 2)
  expect((await db.getEntry(Buffer.from('copy/stays')))!.ttlMs).toBeUndefined()
})

test.runIf(POSIX)('a new export is private, and a replaced one keeps its mode whatever the umask', async () => {
  const path = join(folder, 'modes.jsonl')
  expect(await inShell('umask 022; "$@"', 'export', path)).toMatchObject({ code: 0 })
  expect((await stat(path)).mode & 0o777).toBe(0o600)
  await chmod(path, 0o664)
  // Only root can give a file away.
  if (process.getuid!() === 0) await chown(path, 1234, 5678)
  const { mode, uid, gid } = await stat(path)
  expect(await inShell('umask 077; "$@"', 'export', path)).toMatchObject({ code: 0 })
  expect(await stat(path)).toMatchObject({ mode, uid, gid })
})

test.runIf(POSIX).each([[['export']], [['get', 'a', '--raw']], [['scan']], [['watch', 'a', '--initial']]])(
  '%j fails if the file takes only a part of a write',
  async args => {
    await db.put(Buffer.from('a'), Buffer.alloc(5000, 'x'))
    expect(await inShell('ulimit -f 1; "$@" > cut', ...args)).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/^(watching\n)?EFBIG: cannot write to standard output: .*\nnext: .*\n$/) as string
    })
  }
)

test.runIf(POSIX)('a directory as standard input is an error, not an empty input', async () => {
  for (const args of [['put', 'a', '--stdin'], ['import']])
    expect(await inShell('"$@" < .', ...args)).toMatchObject({
      code: 1,
      stderr: expect.stringMatching(/^EISDIR/) as string
    })
  expect(await db.count()).toBe(0)
})

extendedTest('import counts short rows, and --quoting off keeps quotation marks', async () => {
  const { stdout, stderr } = await run(
    ['import', '--key', '${id}', '--quoting', 'off', '--json'],
    'id,a,b\n1,"x"\n2,y,z\n'
  )
  expect(JSON.parse(stdout)).toMatchObject({ ok: true, imported: 2, shortRows: 1 })
  expect(stderr).toContain('1 short row')
  expect(JSON.parse(String(await db.get(Buffer.from('1'))))).toEqual({ id: '1', a: '"x"', b: '' })
})
