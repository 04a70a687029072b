/**
 * Tests options from flags, environment variables and files, as people and templates write them: precedence, warnings
 * and errors. The commands run in this process, and no node is started.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { homedir, tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { configuredArguments } from '../../../../store/cli/options/configuration.ts'
import { getCommand } from '../../../../store/cli/commands/data.ts'
import { startCommand } from '../../../../store/cli/commands/start.ts'
import { runInTerminal } from './terminal.ts'

const folder = mkdtempSync(join(tmpdir(), 'coterie-options-'))
afterAll(() => {
  rmSync(folder, { recursive: true })
})
const FILE = join(folder, 'node.json')

interface Sources {
  readonly args?: readonly string[]
  readonly env?: Readonly<Record<string, string>>
  /** The bytes or the text of the file, or a value to write as JSON. */
  readonly file?: unknown
}

async function coterie(
  command: string,
  { args = [], env = {}, file }: Sources
): Promise<{ code: number; out: string; errors: string }> {
  if (file !== undefined)
    writeFileSync(FILE, Buffer.isBuffer(file) || typeof file === 'string' ? file : JSON.stringify(file))
  const words = [command, ...args, ...(file === undefined ? [] : ['--config', FILE])]
  const { code, out, errors } = await runInTerminal(words, { environment: env })
  return { code, out: out.join('\n'), errors: errors.join('\n').replaceAll(FILE, 'node.json') }
}

/** Runs `coterie config` and returns its settings and warnings. */
async function configured(sources: Sources): Promise<{ values: Record<string, unknown>; warnings: string[] }> {
  const { code, out, errors } = await coterie('config', { ...sources, args: ['--json', ...(sources.args ?? [])] })
  expect(code, errors).toBe(0)
  const { settings, warnings = [] } = JSON.parse(out) as {
    settings: { name: string; value: unknown }[]
    warnings?: string[]
  }
  for (const warning of warnings) expect(errors).toContain(`warning: ${warning.replaceAll(FILE, 'node.json')}`)
  return { values: Object.fromEntries(settings.map(({ name, value }) => [name, value])), warnings }
}

async function expectValues(sources: Sources, values: object): Promise<void> {
  expect(await configured(sources)).toEqual({ values, warnings: [] })
}

describe('precedence', () => {
  test.each<[Sources, object]>([
    [
      {
        args: ['--listen', 'localhost:2'],
        env: { COTERIE_SEED: 'b:2' },
        file: { seed: ['c:3'], expect: 3, listen: 'localhost:1' }
      },
      { listen: 'localhost:2', seed: 'b:2', expect: '3' }
    ],
    [{ env: { COTERIE_JOIN_TIMEOUT: '90s' }, file: { 'join-timeout': '10s' } }, { 'join-timeout': '90s' }],
    [{ args: ['--join-timeout', '1s'], env: { COTERIE_JOIN_TIMEOUT: '90s' } }, { 'join-timeout': '1s' }],
    [{ env: { COTERIE_FOUND: 'false' }, file: { found: true } }, { found: false }],
    [{ args: ['--found=false'], env: { COTERIE_FOUND: 'true' } }, { found: false }],
    [{ args: ['--found=true'], env: { COTERIE_FOUND: '0' } }, { found: true }],
    [{ env: { COTERIE_STAND_IN: 'off' }, file: { 'stand-in-port': 7001 } }, { 'stand-in': false }],
    [
      { args: ['--stand-in'], file: { 'stand-in-port': 7001 } },
      { 'stand-in': true, 'stand-in-port': '7001' }
    ],
    [
      {
        env: { COTERIE_FOUND: '', COTERIE_ZONE: '""', COTERIE_SEED: ',' },
        file: { found: true, zone: 'a', seed: 'a:1' }
      },
      { found: true, zone: 'a', seed: 'a:1' }
    ]
  ])('%j', expectValues)

  test('reads the file named by COTERIE_CONFIG', async () => {
    writeFileSync(FILE, '{ "zone": "a" }')
    await expectValues({ env: { COTERIE_CONFIG: `${FILE}\r` } }, { zone: 'a' })
  })

  test('does not bootstrap when COTERIE_FOUND=false overrides the file', async () => {
    const file = { directory: join(folder, 'unfounded'), listen: '127.0.0.1:0', found: true }
    const { code, out } = await coterie('start', { env: { COTERIE_FOUND: 'false', COTERIE_JSON: 'true' }, file })
    expect({ code, ...(JSON.parse(out) as object) }).toMatchObject({
      code: 'MEMBERSHIP_INVALID_OPTIONS',
      event: 'failed'
    })
  })
})

describe('values as people and templates write them', () => {
  test.each([
    'a:1,[::1]:2',
    ' a:1, [::1]:2,\r',
    'a:1 [::1]:2',
    'a:1;[::1]:2',
    'a:1\n[::1]:2\n',
    '"a:1,[::1]:2"',
    '"a:1","[::1]:2"',
    '["a:1", "[::1]:2"]',
    "['a:1', '[::1]:2']",
    '[a:1 [::1]:2]'
  ])('the list %j', text => expectValues({ env: { COTERIE_SEED: text } }, { seed: 'a:1,[::1]:2' }))

  test.each<[Sources, object]>([
    [
      { env: { COTERIE_ZONE: '"rack 7"\r', COTERIE_EXPECT: '3\n', COTERIE_FOUND: "'True'" } },
      { zone: 'rack 7', expect: '3', found: true }
    ],
    [
      { env: { COTERIE_HTTP: 'false', COTERIE_LOG_LEVEL: 'WARNING', COTERIE_ROLE: 'Agent' } },
      { http: 'off', 'log-level': 'warn', role: 'agent' }
    ],
    [
      { env: { COTERIE_CONNECTIONS_MAX: '1e+06', COTERIE_EXPECT: '3.0' } },
      { 'connections-max': '1000000', expect: '3' }
    ],
    [
      { env: { COTERIE_SEED: 'file:/my seeds', COTERIE_TAG: 'a=b c, d=e' } },
      { seed: 'file:/my seeds', tag: 'a=b c,d=e' }
    ],
    [
      { args: ['--directory=~/coterie data\r', '--seed', 'a:1,b:2'] },
      { directory: join(homedir(), 'coterie data'), seed: 'a:1,b:2' }
    ],
    [{ file: { seed: [], tag: [], advertise: null, zone: 'a' } }, { zone: 'a' }],
    [
      { file: { found: 'true', repair: 0, http: false, tag: { rack: 12 } } },
      { found: true, repair: false, http: 'off', tag: 'rack=12' }
    ],
    [
      { file: '// node\n{ "$schema": "x", "//": "y", /* a */ "zone": "http://a,]#", # b\n "seed": ["a:1",], }' },
      { zone: 'http://a,]#', seed: 'a:1' }
    ]
  ])('%j', expectValues)

  const text = '{\r\n  "zone": "östlich"\r\n}\r\n'
  test('a UTF-8 or UTF-16 file with a BOM', async () => {
    const mark = '\uFEFF'
    for (const file of [
      Buffer.from(mark + text),
      Buffer.from(mark + text, 'utf16le'),
      Buffer.from(mark + text, 'utf16le').swap16()
    ]) {
      await expectValues({ file }, { zone: 'östlich' })
    }
  })

  test('keeps an existing directory and the cluster name verbatim, so that a node finds its data', async () => {
    const directory = join(folder, 'data ')
    mkdirSync(directory)
    expect(await configured({ env: { COTERIE_DIRECTORY: directory, COTERIE_CLUSTER: '"prod"' } })).toEqual({
      values: { directory, cluster: '"prod"' },
      warnings: [expect.stringContaining('is used literally'), expect.stringContaining("part of the cluster's name")]
    })
  })
})

describe('warnings', () => {
  test.each([
    ['COTERIE_PORT', 'LISTEN'],
    ['COTERIE_DATA_DIR', 'DIRECTORY'],
    ['COTERIE_PEERS', 'SEED'],
    ['COTERIE_REPLICATION_FACTOR', 'REPLICAS']
  ])('for %s suggest COTERIE_%s', async (variable, meant) => {
    expect(await configured({ env: { [variable]: '8000' } })).toEqual({
      values: {},
      warnings: [`the variable ${variable} is not an option and was ignored; did you mean COTERIE_${meant}?`]
    })
  })

  test.each<[Sources, string]>([
    [{ env: { COTERIE_BACKUP_BUCKET: 'x' } }, 'COTERIE_BACKUP_BUCKET is not an option'],
    [{ file: { replicas: '' } }, 'is empty and was ignored'],
    [{ env: { COTERIE_CLUSTER: '$(NAME)' } }, 'looks like an unexpanded placeholder'],
    [{ env: { COTERIE_CLUSTER: 'a # the name' } }, 'not a comment'],
    [{ file: { advertise: '0.0.0.0:7000' } }, 'cannot connect to the advertised address'],
    [{ file: { seed: '192.0.2.1:7000' } }, 'listens on 127.0.0.1:7000, which other machines cannot reach'],
    [{ file: { 'tls-verify': true } }, 'would fail on this machine: --tls-verify needs'],
    [{ file: { 'tls-ca': 'nowhere.pem' } }, 'would fail on this machine: --tls-ca'],
    [{ file: { commands: 'nowhere.mjs' } }, 'would fail on this machine: the commands module'],
    [{ file: { listen: '0.0.0.0:7000' } }, 'would fail on this machine: a node that listens on 0.0.0.0:7000'],
    [{ file: { listen: '0.0.0.0:0', anonymous: 'all' } }, 'would fail on this machine: Listening on all interfaces']
  ])('%j', async (sources, warning) => {
    expect((await configured(sources)).warnings).toEqual([expect.stringContaining(warning)])
  })

  test('are not given for the variables that Kubernetes and Docker links define', () =>
    expectValues(
      {
        env: {
          COTERIE_SERVICE_HOST: '10.0.0.1',
          COTERIE_SERVICE_PORT_KV: '1',
          COTERIE_PORT: 'tcp://10.0.0.1:7000',
          COTERIE_PORT_7000_TCP_ADDR: '10.0.0.1',
          COTERIE_SEED_SERVICE_PORT: '7000',
          COTERIE_STAND_IN_PORT: 'udp://10.0.0.1:7001',
          COTERIE_NAME: '/web/coterie',
          COTERIE_ENV_COTERIE_LOG: 'json'
        }
      },
      {}
    ))

  test('are logged by a node even if the ignored variable makes its start fail', async () => {
    const { code, errors } = await coterie('start', { env: { COTERIE_DATA_DIR: 'data', COTERIE_LOG: 'json' } })
    expect(code).toBe(2)
    expect(JSON.parse(errors.split('\n')[0]!)).toMatchObject({
      level: 'warn',
      message: expect.stringContaining('did you mean COTERIE_DIRECTORY?') as string
    })
  })

  test('from client commands cover only unset node and TLS options', () => {
    const env = {
      COTERIE_ENDPOINT: 'a:1',
      COTERIE_CA_CERT: 'ca.pem',
      COTERIE_SEED: 'a:1',
      COTERIE_LISTEN: 'a:1',
      COTERIE_PORT: 'tcp://10.0.0.1:7000'
    }
    expect(configuredArguments(getCommand, ['key'], env, startCommand.options).warnings).toEqual([
      'the variable COTERIE_ENDPOINT is ignored; did you mean COTERIE_NODE?',
      'the variable COTERIE_CA_CERT is ignored; did you mean COTERIE_TLS_CA?'
    ])
    expect(
      configuredArguments(
        getCommand,
        ['key', '--node', 'a:1'],
        { ...env, COTERIE_TLS_CA: 'ca.pem' },
        startCommand.options
      ).warnings
    ).toEqual([])
  })
})

test.each<[Sources, string]>([
  [{ env: { COTERIE_SEEDS: 'a:1' } }, 'unknown variable COTERIE_SEEDS; did you mean COTERIE_SEED?'],
  [{ env: { COTERIE_TLS_VERIFY_CLIENT: 'true' } }, 'did you mean COTERIE_TLS_VERIFY?'],
  [{ env: { COTERIE_TLS: 'true' } }, 'did you mean COTERIE_TLS_CERT?'],
  [{ file: '{ "seed": "a:1", "tag": { "seed": 1 }, "seed": "b:2" }' }, "has 'seed' more than once"],
  [{ env: { COTERIE_ZONE: '$(NODE_ZONE)' } }, 'looks like an unexpanded placeholder'],
  [{ env: { COTERIE_ZONE: 'a # the rack' } }, 'seems to end in a comment'],
  [{ file: { directory: join(folder, 'data # the volume') } }, 'seems to end in a comment'],
  [{ env: { COTERIE_FOUND: 'maybe' } }, "COTERIE_FOUND must be true or false, not 'maybe'"],
  [{ file: { expect: 'three' } }, "--expect must be an integer, not 'three' (set by 'expect' in node.json)"],
  [{ env: { COTERIE_PARTITIONS: '1000' } }, 'must be a power of two, not 1000 (set by COTERIE_PARTITIONS)'],
  [{ env: { COTERIE_LISTEN: '7000' } }, "not '7000' (set by COTERIE_LISTEN)"],
  [{ env: { COTERIE_SEED: 'http://a:1/' } }, '(set by COTERIE_SEED)'],
  [{ env: { COTERIE_PRESET: 'fast' } }, '(set by COTERIE_PRESET)'],
  [{ env: { COTERIE_JOIN_TIMEOUT: '0' } }, '(set by COTERIE_JOIN_TIMEOUT)'],
  [{ env: { COTERIE_LOG: 'pretty' } }, '(set by COTERIE_LOG)'],
  [{ env: { COTERIE_ALLOW_ORIGIN: 'example.org' } }, '(set by COTERIE_ALLOW_ORIGIN)'],
  [
    { args: ['--advertise', '$(POD_IP):7000'] },
    "--advertise is '$(POD_IP):7000', which looks like an unexpanded placeholder"
  ],
  [{ env: { COTERIE_ADVERTISE: 'undefined:7000' } }, 'looks like an unexpanded placeholder'],
  [{ file: { directory: '${STATE_DIRECTORY}/data' } }, 'looks like an unexpanded placeholder'],
  [
    { env: { COTERIE_TLS_KEY: '-----BEGIN PRIVATE KEY-----\nsecret' } },
    'COTERIE_TLS_KEY must be the path of a PEM file, not its contents\nnext'
  ],
  [{ file: '{ "directory": "C:\\temp" }' }, 'has a control character'],
  [{ file: '{\n"directory": "C:\\data" }' }, 'write each backslash twice'],
  [{ file: Buffer.from('{ "zone": "östlich" }', 'latin1') }, 'is not valid UTF-8'],
  [{ file: Buffer.from('{ "zone": "a" }', 'utf16le') }, 'is not UTF-8 text'],
  [{ file: { 'tls-cert': '', 'tls-key': '' } }, "has 'tls-cert'"],
  [{ file: { joinTimeout: '3s' } }, "has the unknown option 'joinTimeout'; did you mean 'join-timeout'?"],
  [{ file: { clusterName: 'a' } }, "did you mean 'cluster'?"],
  [{ file: { constructor: 'x' } }, "unknown option 'constructor'"],
  [{ file: { found: 'maybe' } }, 'has \'found\': "maybe"'],
  [{ file: { listen: ['a:1'] } }, 'has \'listen\': ["a:1"]'],
  [{ file: { seed: [null] } }, "has 'seed': [null]"],
  [{ file: ['listen'] }, 'must contain one JSON object'],
  [{ file: '{\n  "zone": "a"\n  "expect": 3 }' }, 'on line 3'],
  [{ file: '\n' }, 'is empty'],
  [{ args: ['--config', folder] }, 'Docker mounts an empty directory']
])('config and start both refuse %j', async (sources, message) => {
  for (const command of ['config', 'start']) {
    const args = [
      ...(sources.args ?? []),
      ...(JSON.stringify(sources.file ?? '').includes('directory') ? [] : ['--directory', join(folder, 'unused')])
    ]
    const { code, errors } = await coterie(command, { ...sources, args })
    expect(errors).toContain(message)
    expect(code).toBe(2)
  }
})
