/** `coterie secret`, `coterie token` and `coterie revoke`: create credentials, and withdraw them. */
import { createSecret } from '../../../membership/transport/index.ts'
import { checkTokenName, createToken } from '../../server/access/permissions.ts'
import { decodeAgreedState } from '../../protocol/agreed-state.ts'
import { CLIENT_OPTIONS, type CliCommand, EXIT, type OptionSpec, UsageError } from '../base/command.ts'
import { fetchStatuses, parseTarget, withClient } from '../cluster/connection.ts'
import { OUT_OPTION, outputCredential } from '../base/credential-output.ts'
import { jsonLine } from '../base/text.ts'

const repeatable = (value: string, help: string): OptionSpec => ({
  type: 'string',
  multiple: true,
  value,
  help: `${help}; repeatable`
})

export const secretCommand: CliCommand = {
  name: 'secret',
  usage: '',
  summary: 'create a cluster secret, for coterie start --secret-file',
  positionals: [0, 0],
  options: { out: OUT_OPTION, json: CLIENT_OPTIONS.json! },
  examples: ['coterie secret --out secret'],
  async run(given, terminal) {
    outputCredential(given, terminal, 'secret', createSecret())
    return EXIT.ok
  }
}

export const tokenCommand: CliCommand = {
  name: 'token',
  usage: '<name>',
  summary: 'create a signed token that grants permissions to a client',
  positionals: [1, 1],
  options: {
    'secret-file': { type: 'string', value: 'file', help: 'cluster secret; the first secret in it signs; required' },
    read: repeatable('prefix', "allow reading, scanning and watching the keys with this prefix; '' for all keys"),
    write: repeatable(
      'prefix',
      'allow writing and reading keys with this prefix, and the locks, elections, jobs and queues whose names have it'
    ),
    run: repeatable('name', "allow running this server-side command, or querying this index module; '*' for all"),
    index: repeatable('name', "allow creating and dropping this declared index; '*' for all"),
    monitor: { type: 'boolean', help: 'allow status reports, metrics and the dashboard' },
    backup: { type: 'boolean', help: 'allow backups, which includes reading all keys and --monitor' },
    admin: { type: 'boolean', help: 'allow everything, including drain, force, restore and revoke' },
    for: {
      type: 'string',
      value: 'time',
      time: 'seconds',
      help: 'how long the token is valid, such as 90d (default: until it is revoked or its secret is removed)'
    },
    out: OUT_OPTION,
    json: CLIENT_OPTIONS.json!
  },
  examples: [
    'coterie token shop --secret-file secret --read catalog/ --write orders/ --for 90d --out shop.token',
    'coterie token prometheus --secret-file secret --monitor'
  ],
  async run(given, terminal) {
    const [name, file, ttlMs] = [given.positionals[0]!, given.text('secret-file'), given.time('for')]
    if (file === undefined)
      throw new UsageError('--secret-file is required', 'pass the file that the nodes were started with')
    if (ttlMs === 0) throw new UsageError('--for must be longer than 0', 'for example: --for 90d')
    const token = createToken(name, {
      secret: `file:${file}`,
      read: given.texts('read'),
      write: given.texts('write'),
      run: given.texts('run'),
      index: given.texts('index'),
      monitor: given.flag('monitor'),
      backup: given.flag('backup'),
      admin: given.flag('admin'),
      ttlMs
    })
    // An unset shell variable would otherwise grant every key unnoticed.
    for (const access of ['read', 'write'])
      if (given.texts(access).includes('')) terminal.error(`note: --${access} '' covers all keys`)
    outputCredential(given, terminal, 'token', token, { name })
    return EXIT.ok
  }
}

export const revokeCommand: CliCommand = {
  name: 'revoke',
  usage: '[name]',
  summary: 'refuse all tokens with a name and close their connections, or list the revoked names',
  positionals: [0, 1],
  options: { ...CLIENT_OPTIONS, undo: { type: 'boolean', help: 'accept tokens with this name again' } },
  examples: ['coterie revoke shop --token-file admin.token', 'coterie revoke --secret-file secret'],
  async run(given, terminal) {
    const [[name], undo] = [given.positionals, given.flag('undo')]
    if (name === undefined && undo)
      throw new UsageError('--undo needs a name', 'for example: coterie revoke shop --undo')
    if (name !== undefined) checkTokenName(name)
    const target = parseTarget(given, terminal)
    const fetchRevoked = (): Promise<readonly string[]> =>
      withClient(target, async ({ view }) => decodeAgreedState(view!.state).controls.revoked)
    if (name === undefined) {
      const revoked = await fetchRevoked()
      if (given.flag('json')) terminal.out(jsonLine({ ok: true, revoked }))
      else for (const line of revoked.length === 0 ? ['no name is revoked'] : revoked) terminal.out(line)
      return EXIT.ok
    }
    // The list only chooses the message. The change is sent anyway, because the node's view may be stale.
    const isUnlisted = undo && !given.flag('json') && !(await fetchRevoked()).includes(name)
    // The change is idempotent, and holds for the whole cluster once any node has confirmed it.
    const results = await fetchStatuses(target.nodes, target, {
      kind: 'configure',
      change: { kind: undo ? 'unrevoke' : 'revoke', name }
    })
    const result = results.find(one => 'status' in one) ?? results[0]!
    if ('error' in result) throw result.error
    const { epoch, access } = result.status
    if (access?.secretIds.length === 0) terminal.error('warning: the node has no secret, so it checks no tokens')
    if (given.flag('json')) terminal.out(jsonLine({ ok: true, name, epoch, revoked: access?.revoked }))
    else if (isUnlisted) terminal.out(`the name ${name} was not revoked; coterie revoke lists the revoked names`)
    else terminal.out(`tokens named ${name} are ${undo ? 'accepted again' : 'refused'} from epoch ${epoch}`)
    return EXIT.ok
  }
}
