/**
 * Creates a later release from the sources of this one. It offers one more level, with a request `mark` that
 * logs an entry of the new kind `mark` in every partition that the node leads.
 */
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { LEVELS } from '../../../store/protocol/cluster/levels.ts'
import { cliIn } from '../harness/cli.ts'
import { buildSeparateModules } from '../../separate-modules.ts'

export const NEXT_VERSION = '99.0.0'
export const NEXT_LEVEL = LEVELS.max + 1

const MARK_ROUTE = `mark: this.#ifMember(({ request }, remote) => {
  let seq = 0
  for (const [partition, { leader }] of components.host.replicas) {
    if (leader?.phase !== 'serving') continue
    seq = leader.append({ kind: 'mark' })
    components.host.apply(partition, { kind: 'flush' })
  }
  responder.send(remote, request, { kind: 'done', seq })
}),`

const PATCHES: readonly (readonly [file: string, find: RegExp, replace: string])[] = [
  ['package.json', /"version": "[^"]+"/, `"version": "${NEXT_VERSION}"`],
  ['dist/membership/base/versions.js', /RELEASE_VERSION = '[^']+'/, `RELEASE_VERSION = '${NEXT_VERSION}'`],
  ['dist/store/protocol/cluster/levels.js', /(const LEVELS = .*max: )\d+/, `$1${NEXT_LEVEL}`],
  // The request
  ['dist/store/protocol/client-messages.js', /const ClientRequest = union\(\{/, '$& mark: object(header),'],
  ['dist/store/protocol/client-messages.js', /const REQUEST_LEVELS = Object\.freeze\(\{/, `$& mark: ${NEXT_LEVEL},`],
  ['dist/store/server/access/authorize.js', /const ROLES = Object\.freeze\(\{/, "$& mark: 'admin',"],
  ['dist/store/server/node/handlers/client-handler.js', /this\.#routes = \{/, `$& ${MARK_ROUTE}`],
  // The entry
  ['dist/store/server/log/entry-validation.js', /case 'noop':/, "case 'mark': return { kind: 'mark' }; $&"],
  // A part of the agreed state that old clients do not know
  [
    'dist/store/protocol/cluster/cluster-change.js',
    /const Controls = wire\.object\(\{/,
    '$& marks: wire.optional(wire.natural()),'
  ],
  ['dist/store/protocol/cluster/levels.js', /level: nextLevel\b/, '$&, marks: 1'],
  // A lighter workload, which keeps the test short
  ['dist/store/testing/verify/verify.js', /const THINK_MS = \d+/, 'const THINK_MS = 300'],
  ['dist/store/testing/verify/list-append-workload.js', /const THINK_MS = \d+/, 'const THINK_MS = 300'],
  ['dist/store/testing/verify/process-cluster.js', /partitions = 64/, 'partitions = 8']
]

/** Writes the package to `directory`, and returns the path of its CLI. */
export async function packNextRelease(directory: string): Promise<string> {
  buildSeparateModules(directory)
  for (const [file, find, replace] of PATCHES) {
    const text = await readFile(join(directory, file), 'utf8')
    if (!find.test(text)) throw new Error(`${file} no longer matches ${find.source}`)
    await writeFile(join(directory, file), text.replace(find, replace))
  }
  return cliIn(directory)
}
