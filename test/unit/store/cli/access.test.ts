/** Tests `coterie secret`, `token` and `revoke`, and the credentials of the other commands. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { SecuredCluster } from '../server/access/cluster.ts'
import { runInTerminal } from './terminal.ts'

const cluster = new SecuredCluster()
beforeAll(() => cluster.form(1))
afterAll(() => cluster.close())

async function coterie(args: string[], environment = {}): Promise<{ code: number; out: string; errors: string }> {
  const { code, out, errors } = await runInTerminal(args, {
    environment: { COTERIE_NODE: cluster.addresses[0], ...environment }
  })
  return { code, out: out.join('\n').trim(), errors: errors.join('\n') }
}

const withSecret = ['--secret-file', cluster.secretFile]

test('secret prints a new secret each time', async () => {
  const [first, second] = [await coterie(['secret']), await coterie(['secret'])]
  expect(first.out).toMatch(/^coterie-secret-[\w-]{43}$/)
  expect(second.out).not.toBe(first.out)
})

test('a token works as a flag, a file and a variable, and the command line wins', async () => {
  const { out: token } = await coterie(['token', 'app', ...withSecret, '--read', 'r/', '--write', 'a/', '--for', '90d'])
  const file = cluster.write('token', token)
  expect(await coterie(['put', 'a/1', 'x', '--token', token])).toMatchObject({ code: 0 })
  expect(await coterie(['get', 'a/1', '--token-file', file], { COTERIE_TOKEN: 'stale' })).toMatchObject({ out: 'x' })
  expect(await coterie(['get', 'a/1'], { COTERIE_TOKEN: `${token}\r` })).toMatchObject({ out: 'x', errors: '' })
  expect(await coterie(['get', 'a/1'], { COTERIE_TOKEN_FILE: file })).toMatchObject({ out: 'x' })
  for (const args of [['put', 'r/1', 'x'], ['scan'], ['status'], ['drain'], ['leave'], ['revoke', 'ops']]) {
    const result = await coterie(args, { COTERIE_TOKEN: token, COTERIE_SECRET_FILE: cluster.secretFile })
    expect(result, args[0]).toMatchObject({ code: 1, errors: expect.stringMatching(/^STORE_FORBIDDEN/) })
  }
})

test.each([['status'], ['members'], ['get', 'a'], ['drain'], ['explain']])('%s needs a token', async (...args) => {
  expect(await coterie(args)).toMatchObject({ code: 1, errors: expect.stringMatching(/^STORE_UNAUTHENTICATED/) })
})

test('the advice for a wrong secret points to the current secret', async () => {
  const other = cluster.write('other-secret', (await coterie(['secret'])).out)
  expect((await coterie(['status', '--secret-file', other])).errors).toContain('next: the secret has been rotated')
})

test('the advice to add nodes includes --secret-file', async () => {
  expect((await coterie(['status', ...withSecret])).out).toMatch(/next: .* --seed \S+ --secret-file <file>/)
})

test('revoke refuses a name, is logged with the name of the admin, and can be undone', async () => {
  const [ops, app] = [cluster.token('ops', { admin: true }), cluster.token('gone', { monitor: true })]
  expect(await coterie(['revoke', 'gone', '--token', ops])).toMatchObject({ code: 0 })
  expect(cluster.logged).toContainEqual(
    expect.objectContaining({ action: 'revoke', name: 'gone', caller: expect.stringMatching(/^ops at /) })
  )
  expect((await coterie(['status', '--token', app])).errors).toMatch(/has been revoked\nnext: .* another name/)
  expect((await coterie(['revoke', 'gnoe', '--undo', ...withSecret])).out).toContain('gnoe was not revoked')
  expect((await coterie(['revoke', ...withSecret])).out).toBe('gone')
  expect((await coterie(['status', ...withSecret])).out).toMatch(
    /secret \w{8}, anonymous none on 1 node\n.*revoked gone/
  )
  expect((await coterie(['revoke', 'gone', '--undo', ...withSecret])).out).toContain('accepted again')
  expect(await coterie(['status', '--token', app])).toMatchObject({ code: 0 })
})

test('only an admin changes a hold, and any token can read the settings', async () => {
  const ops = ['--token', cluster.token('ops', { admin: true })]
  const others = ['--token', cluster.token('others', { monitor: true, write: [''] })]
  expect((await coterie(['rebalance', 'hold', '--for', '3h', ...ops])).out).toContain('repairs are held')
  for (const args of [['--for', '1h'], ['--end']])
    expect((await coterie(['rebalance', 'hold', ...args, ...others])).errors).toMatch(/^STORE_FORBIDDEN/)
  const reader = ['--token', cluster.token('reader', { read: ['p/'] })]
  expect((await coterie(['rebalance', ...reader])).out).toContain('repairs are held for another 3 h')
  expect((await coterie(['rebalance', 'hold', '--end', ...ops])).out).toContain('repairs are not held')
})

test('an admin cannot lock out the holder of the secret, even with the names in the log', async () => {
  const ops = ['--token', cluster.token('ops', { admin: true })]
  await coterie(['revoke', 'unused', '--undo', ...withSecret])
  const [seen] = String(cluster.logged.findLast(({ action }) => action === 'unrevoke')!.caller).split(' ')
  expect(seen).toMatch(/^secret-file\//)
  for (const name of ['secret-file', seen!]) {
    expect(await coterie(['revoke', name, ...ops])).toMatchObject({ code: 0 })
    expect(await coterie(['status', '--token', cluster.token(name, { admin: true })])).toMatchObject({ code: 1 })
    expect(await coterie(['status', ...withSecret])).toMatchObject({ code: 0 })
    expect(await coterie(['revoke', name, '--undo', ...withSecret])).toMatchObject({ code: 0 })
  }
})

test.each([
  [['token', 'app', '--admin'], {}, '--secret-file is required'],
  [['token', 'app', ...withSecret], {}, 'at least one permission'],
  [['token', 'two words', '--admin', ...withSecret], {}, 'the name of a token'],
  [['token', 'app', '--run', 'coterie.lock', ...withSecret], {}, 'built-in'],
  [['token', 'app', '--admin', '--secret-file', cluster.secret], {}, 'not its contents'],
  [['get', 'a', '--token', cluster.secret], {}, 'it is the cluster secret'],
  [['config', '--secret-file', cluster.secret], {}, 'contains a secret'],
  [['config'], { COTERIE_SECRET: cluster.secret }, 'did you mean COTERIE_SECRET_FILE'],
  [['config'], { COTERIE_SECRET_FILE: '' }, 'is empty']
])('rejects a mistake without printing the secret (%#)', async (args, environment, problem) => {
  const { code, out, errors } = await coterie(args, environment)
  expect({ code, errors }).toEqual({ code: 2, errors: expect.stringContaining(problem) })
  expect(out + errors).not.toContain(cluster.secret)
})

test('an error hides a token or a secret that it would quote', async () => {
  for (const credential of [cluster.token('ops', { admin: true }), cluster.secret]) {
    for (const args of [[`--token=${credential}`, 'status'], [credential], ['get', 'a', `--token${credential}`]]) {
      const { out, errors } = await coterie([...args, '--json'])
      for (const text of [out, errors]) {
        expect(text).toContain('-<hidden>')
        expect(text).not.toContain(credential.slice(-20))
      }
    }
  }
})

test('data commands need only the permission for their prefix', async () => {
  const [reader, writer] = [cluster.token('reader', { read: ['p/'] }), cluster.token('writer', { write: ['p/'] })]
  const [file, directory] = [`${cluster.folder}/p.jsonl`, `${cluster.folder}/backup`]
  for (const [token, ...args] of [
    [writer, 'put', 'p/1', 'x'],
    [reader, 'export', file, '--prefix', 'p/'],
    [reader, 'watch', 'p/', '--initial', '--count', '1'],
    [cluster.token('keeper', { backup: true }), 'backup', directory],
    [writer, 'del', '--prefix', 'p/', '--yes'],
    [writer, 'restore', directory, '--prefix', 'p/'],
    [writer, 'import', file]
  ])
    expect(await coterie(args, { COTERIE_TOKEN: token }), args[0]).toMatchObject({ code: 0 })
  const restore = async (prefix: string): Promise<string> =>
    (await coterie(['restore', directory, '--prefix', prefix, ...withSecret])).out
  expect(await restore('typo/')).toContain("none of the backup's keys has that prefix")
  expect(await restore('p/')).not.toContain('none of')
})

test('config prints the path of the secret, and neither the secret nor a token', async () => {
  const token = cluster.token('ops', { admin: true })
  const { out, errors } = await coterie(['config', ...withSecret], { COTERIE_TOKEN: token })
  expect(out).toContain(cluster.secretFile)
  expect(out + errors).not.toMatch(/coterie-(secret|token)-/)
})
