/** Tests argument parsing: options, durations, usage errors and help. No test here contacts a node. */
import { describe, expect, test } from 'vitest'
import { Arguments, codeOf, type CliCommand, UsageError } from '../../../../store/cli/base/command.ts'
import { nextStep } from '../../../../store/cli/base/advice.ts'
import { COMMANDS } from '../../../../store/cli/run.ts'
import { STORE_ERROR_CODES, StoreError } from '../../../../store/base/errors.ts'
import { runInTerminal } from './terminal.ts'

const coterie = (...args: string[]) => runInTerminal(args)

describe('usage errors', () => {
  const wrong: readonly (readonly [string[], RegExp, RegExp])[] = [
    [['get', 'a', '--jsn'], /^coterie get: unknown option '--jsn'; did you mean --json\?$/, /see coterie get --help/],
    [['get', '-x'], /^coterie get: unknown option '-x'$/, /coterie get -- -x$/],
    [['get', 'a', '--node'], /^coterie get: --node needs a value$/, /--node <host:port>$/],
    [
      ['put', 'a', 'b', '--node', '--if-absent'],
      /--node needs a value, but '--if-absent' looks like another option$/,
      /--node=--if-absent if that is the value$/
    ],
    [['status', '--wait'], /--wait needs a value$/, /--wait <state>, such as available, healthy, balanced$/],
    [['get', 'a', '--json=yes'], /--json takes no value, but got 'yes'$/, /use --json on its own/],
    [
      ['get'],
      /^coterie get: expected: coterie get <key>; 0 arguments were given$/,
      /for example: coterie get greeting$/
    ],
    [['put', 'a', 'two', 'words'], /3 arguments were given$/, /quote a key or value/],
    [
      ['put', 'a', 'b', '--ttl', 'soon'],
      /--ttl must be a duration, not 'soon'$/,
      /500ms, 30s, 10m, 12h or 7d, or a plain number of seconds$/
    ],
    [['scan', '--limit', '-1'], /--limit must not be negative$/, /omit it/],
    [
      ['run'],
      /^coterie run: expected: coterie run <command> \[input\]; 0 arguments were given$/,
      /for example: coterie run transfer '\{.*\}' --tag bank$/
    ],
    [['run', 'transfer'], /^coterie run: --tag is required/, /--tag bank$/],
    [['run', 'transfer', '{from:ada}', '--tag', 'bank'], /the command input is not valid JSON: /, /single quotes/],
    [['run', 'transfer', '{}', '--stdin', '--tag', 'bank'], /either as an argument or with --stdin$/, /./],
    [
      ['start', '--directory', 'x', '--commands', 'nowhere.mjs'],
      /^coterie start: the commands module does not exist: .*nowhere\.mjs$/,
      /absolute or relative to/
    ],
    [
      ['stauts'],
      /^coterie: unknown command 'stauts'; did you mean coterie status\?$/,
      /coterie --help lists the commands/
    ],
    [['set', 'a', 'b'], /did you mean coterie put\?$/, /./],
    [['stop'], /unknown command 'stop'$/, /Ctrl-C or SIGTERM.* coterie leave/],
    [['--node', '127.0.0.1:7000', 'get'], /expected a command before '--node'$/, /coterie <command> \[options\]/],
    [['help', 'gte'], /unknown command 'gte'; did you mean coterie get\?$/, /./],
    [['start'], /--directory is required/, /coterie start --dev --directory data/]
  ]
  test.each(wrong)('%j prints the problem and advice', async (args, message, next) => {
    const { code, out, errors } = await coterie(...args)
    expect(errors[0]).toMatch(message)
    expect(errors[1]).toMatch(/^next: /)
    expect(errors[1]).toMatch(next)
    expect({ code, out }).toEqual({ code: 2, out: [] })
  })

  test('are also printed as one JSON object on standard output with --json', async () => {
    const { code, out, errors } = await coterie('get', '--json')
    expect({ code, count: out.length }).toEqual({ code: 2, count: 1 })
    const error = JSON.parse(out[0]!) as { message: string; next: string }
    expect(error).toMatchObject({ ok: false, code: 'USAGE' })
    expect(errors).toEqual([`coterie get: ${error.message}`, `next: ${error.next}`])
    const refused = await coterie('get', 'a', '--json', '--node', 'here')
    expect(JSON.parse(refused.out[0]!)).toMatchObject({ ok: false, code: 'STORE_INVALID_OPTIONS', definite: true })
    expect((await coterie('get', '--', 'a', 'b', '--json')).out, 'that is a key').toEqual([])
    expect(JSON.parse((await coterie('strat', '--json')).out[0]!)).toMatchObject({ code: 'USAGE' })
    expect(JSON.parse((await coterie('start', '--json')).out[0]!)).toMatchObject({ event: 'failed', code: 'USAGE' })
  })

  test('have advice for every error code', () => {
    for (const code of STORE_ERROR_CODES) {
      for (const { name } of COMMANDS)
        expect(nextStep(new StoreError(code, 'x'), { command: name, node: 'a:1' }), code).toMatch(/^[a-z].{5,}/)
    }
    const odd = Object.assign(new Error('x'), { code: 'constructor' })
    expect(nextStep(odd, { command: 'get', node: 'a:1' })).toBe('see coterie get --help')
    expect(nextStep(new StoreError('STORE_NO_SEED', 'x'), { command: 'get', node: 'a:1' })).toMatch(
      /^check that a node is running and has joined with coterie status --node a:1/
    )
    const lost = new StoreError('PARTITION_UNAVAILABLE', 'x', { waitingFor: ['s1', 's2'] as never })
    expect(nextStep(lost, { command: 'get', node: 'a:1' })).toMatch(/^restart .* coterie status --node a:1$/)
    for (const code of ['TRANSPORT_ADDRESS_IN_USE', 'TRANSPORT_ADDRESS_INVALID']) {
      const failed = Object.assign(new Error('x'), { code })
      expect(nextStep(failed, { command: 'start', node: 'a:1' }), 'either port may fail').toMatch(/--listen.*--http/)
    }
    // The cause may be a full disk, and switching to another directory would abandon the data.
    expect(nextStep(new StoreError('STORE_DIRECTORY_INVALID', 'x'), { command: 'start', node: 'a:1' })).toMatch(
      /restart the node with this directory/
    )
    expect(
      nextStep(new StoreError('STORE_DEADLINE_EXCEEDED', 'x', { definite: false }), { command: 'put', node: 'a:1' })
    ).toMatch(/^the operation may have taken effect/)
  })
})

test.each([
  ['STORE_UNAUTHENTICATED', "the token 'app' has been revoked", /^create a token with another name/],
  ['STORE_UNAUTHENTICATED', 'the token was signed with the secret 1a2b, which this node does not have', /rotated/],
  ['STORE_UNAUTHENTICATED', 'the token is damaged', /^pass a valid token/],
  ['MEMBERSHIP_JOIN_REFUSED', 'store s was abandoned by a forced recovery, so its data', /empty --directory/],
  ['MEMBERSHIP_JOIN_REFUSED', 'its data directory is a copy, or was restored from a backup', /empty --directory/],
  ['MEMBERSHIP_JOIN_REFUSED', 'the storage engine of store s supports keys of up to 9 bytes', /^change the options/]
])('the advice for %s fits the reason that a 0.2.0 node sends: %s', (code, message, advice) => {
  expect(nextStep(Object.assign(new Error(message), { code }), { command: 'start', node: 'a:1' })).toMatch(advice)
})

describe('durations', () => {
  const command: CliCommand = {
    name: 'test',
    usage: '',
    summary: 'test',
    positionals: [0, 0],
    run: () => Promise.resolve(0),
    options: {
      ttl: { type: 'string', time: 'seconds', help: '' },
      'ttl-ms': { type: 'string', time: 'milliseconds', help: '' },
      minutes: { type: 'string', time: 'minutes', help: '' }
    }
  }
  const time = (...args: string[]): number | undefined =>
    new Arguments(command, args).time(/\w[\w-]*/.exec(args[0] ?? 'ttl')![0])

  test("accept any unit, and use the option's default unit for a plain number", () => {
    for (const name of ['--ttl', '--ttl-ms', '--minutes']) {
      expect(
        ['500ms', '30s', '1.5s', '10m', '12h', '7d'].map(text => time(name, text)),
        name
      ).toEqual([500, 30_000, 1500, 600_000, 43_200_000, 604_800_000])
    }
    expect([time('--ttl', '30'), time('--ttl-ms', '30'), time('--minutes', '0.5'), time()]).toEqual([
      30_000,
      30,
      30_000,
      undefined
    ])
  })

  test('reject any other format', () => {
    for (const text of ['', 's', '1 s', '-5', '5w', '1e3', '0x10', '9'.repeat(20)])
      expect(() => time(`--ttl=${text}`), text).toThrow(UsageError)
  })

  test('document their default unit in the help', async () => {
    for (const [command, options] of [
      ['get', ['deadline']],
      ['put', ['ttl']],
      ['start', ['join-timeout', 'rereplicate-after']],
      ['verify', ['minutes']]
    ] as const) {
      const help = (await coterie(command, '--help')).out.join('\n').replace(/\n {4,}/g, ' ')
      for (const option of options)
        expect(help).toMatch(new RegExp(`--${option} <time> .*; a plain number means (seconds|milliseconds|minutes)`))
    }
  })
})

test('prints help for every common way of asking for it', async () => {
  const help = (await coterie('get', '--help')).out
  expect(help[0]).toMatch(/^Usage: coterie get <key> \[options\]/)
  for (const args of [
    ['help', 'get'],
    ['get', '-h'],
    ['--help', 'get'],
    ['get', '--help', '--unknown']
  ])
    expect(await coterie(...args), args.join(' ')).toMatchObject({ code: 0, out: help })
  const general = (await coterie('--help')).out
  for (const args of [['help'], ['-h']]) expect((await coterie(...args)).out).toEqual(general)
  for (const { name } of COMMANDS) expect(general).toContainEqual(expect.stringMatching(`^  ${name} `))
  expect((await coterie('--version')).out[0]).toMatch(/^\d+\.\d+\.\d+/)
  expect(await coterie()).toMatchObject({ code: 2, out: [], errors: general })
})

test("takes an error's code from its cause", () => {
  expect(codeOf(new Error('x', { cause: new StoreError('NOT_READY', 'y') }))).toBe('NOT_READY')
  expect([codeOf(new UsageError('x')), codeOf(new Error('x')), codeOf('x')]).toEqual([
    'USAGE',
    'UNEXPECTED',
    'UNEXPECTED'
  ])
})
