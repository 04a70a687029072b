/**
 * Compares every message and disk record with the fixtures of each cluster level, in test/fixtures/level-N/:
 *
 * - fields.txt has the versions, the error codes, and the wire name, type and bounds of every field of every schema.
 * - bytes.txt has the bytes of a sample of every kind, which must be decoded and encoded as they were.
 *
 * stored-before-level-6.txt has the samples of lower levels that differ from those of level 6: stored records, and the
 * messages of membership, which runs at the stored level until the nodes have raised it (rule U8).
 *
 * `npm run record-formats` rewrites the fixtures of the highest level, unless it is released.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { beforeAll, describe, expect, test } from 'vitest'
import { wire } from '../../membership/base/index.ts'
import { decodeMessage, encodeMessage } from '../../membership/transport/index.ts'
import { STORE_ERROR_CODES } from '../../store/base/errors.ts'
import { EncodedWrite } from '../../store/server/log/encoded-write.ts'
import { LEVELS } from '../../store/protocol/cluster/levels.ts'
import { FORMAT_VERSIONS } from '../../store/protocol/cluster/versions.ts'
import type { Sample } from './formats/format.ts'
import { MESSAGES } from './formats/messages.ts'
import { QUEUES } from './formats/queues.ts'
import { RECORDS } from './formats/records.ts'
import { kindPaths, sampleOf } from './formats/samples.ts'
import { SCHEMAS } from './formats/schemas.ts'

/** The highest level of the latest release. Its fixtures are final. */
const RELEASED_LEVEL = 7

/** The hints that were added since that release (rule U2). The fixtures of the next level will record them. */
const NEW_HINTS: string[] = []

/** The recorded kinds that no longer exist. The previous release accepts them, but never sends them. */
const REMOVED_KINDS = /^service[ /]kind move[ /]/

/** The recorded kinds without fields that have gained hints since. */
const ONCE_EMPTY = ['envelope d? kind ask', 'envelope d? kind slow']

const ADVICE = `A message or disk record has changed.
If you only renamed a field or kind, keep its wire name with wire.named('oldName', ...).
If the level is not released yet, run npm run record-formats. Otherwise see "Add a feature behind a new level" in
CONTRIBUTING.md.
`

const fixture = (level: number, name: string): string => `test/fixtures/level-${level}/${name}.txt`
const readLines = (path: string): string[] => readFileSync(path, 'utf8').trimEnd().split('\n')
const read = (level: number, name: string): string[] =>
  readLines(fixture(level, name)).filter(line => !REMOVED_KINDS.test(line))
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')

/** One line per field, sorted, since the order of declarations does not matter on the wire. */
const linesOf = (path: string, format: wire.Format): string[] =>
  typeof format === 'string'
    ? [`${path}: ${format}`]
    : [
        ...(Object.keys(format).length === 0 || ONCE_EMPTY.includes(path) ? [path] : []),
        ...Object.keys(format)
          .sort()
          .flatMap(name => linesOf(`${path} ${name}`, format[name]!))
      ]

const FIELDS = [
  ...Object.entries(FORMAT_VERSIONS).map(([name, version]) => `version ${name}: ${version}`),
  ...[...STORE_ERROR_CODES].sort().map(code => `error code ${code}`),
  ...Object.entries(SCHEMAS).flatMap(([name, { format }]) => linesOf(name, format))
]

const HAND_WRITTEN = new Map<string, Sample>(Object.entries({ ...MESSAGES, ...RECORDS, ...QUEUES }))

/** The schema and the path of each derived sample, by the sample's name. */
const DERIVED = new Map(
  Object.entries(SCHEMAS).flatMap(([name, schema]) => {
    const paths = kindPaths(schema.format)
    return (paths.length === 0 ? [''] : paths).map(path => [`${name}/${path}`, { name, schema, path }] as const)
  })
)

/** Makes values comparable, whichever class holds their bytes. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return `bytes ${hex(value)}`
  if (value instanceof EncodedWrite) return plain(value.decoded())
  if (typeof value !== 'object' || value === null) return value
  if (Symbol.iterator in value) return Array.from(value as Iterable<unknown>, plain)
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, plain(item)]))
}

beforeAll(async () => {
  if (process.env['npm_lifecycle_event'] !== 'record-formats') return
  if (LEVELS.max <= RELEASED_LEVEL) throw new Error(`level ${LEVELS.max} is released: raise LEVELS.max first`)
  const samples: string[] = []
  for (const [label, { name, schema, path }] of DERIVED)
    samples.push(`${label}: ${hex(encodeMessage(sampleOf(name, schema, path)))}`)
  for (const [label, { encode }] of HAND_WRITTEN) samples.push(`${label}: ${hex(await encode())}`)
  mkdirSync(`test/fixtures/level-${LEVELS.max}`, { recursive: true })
  writeFileSync(fixture(LEVELS.max, 'fields'), `${FIELDS.join('\n')}\n`)
  writeFileSync(fixture(LEVELS.max, 'bytes'), `${samples.join('\n')}\n`)
})

async function expectSamples(lines: readonly string[]): Promise<void> {
  for (const line of lines) {
    const [label = '', recorded = ''] = line.split(': ')
    const [bytes, advice] = [Buffer.from(recorded, 'hex'), `${label}: ${ADVICE}`]
    const handWritten = HAND_WRITTEN.get(label)
    if (handWritten !== undefined) {
      expect.soft(hex(await handWritten.encode()), advice).toBe(recorded)
      expect.soft(plain(await handWritten.decode?.(bytes)), advice).toEqual(plain(handWritten.value))
      continue
    }
    const codec = wire.codec(SCHEMAS[label.split('/')[0]!]!, problem => new Error(`${problem} in ${advice}`))
    const received = decodeMessage(bytes)
    expect.soft(hex(encodeMessage(received)), advice).toBe(recorded)
    expect.soft(plain(codec.encode(codec.decode(received))), advice).toEqual(plain(received))
  }
}

const ALL_LEVELS = Array.from({ length: LEVELS.max - LEVELS.min + 1 }, (_, index) => LEVELS.min + index)

describe.each(ALL_LEVELS)('level %i', level => {
  test('every recorded field still has its name, type and bounds', () => {
    const current = new Set(FIELDS)
    const missing = read(level, 'fields').filter(line => !current.has(line))
    expect(missing, ADVICE).toEqual([])
  })

  test('every recorded sample is decoded and encoded as it was', () => expectSamples(read(level, 'bytes')))
})

test('what was stored below level 6 is decoded and encoded as it was', () =>
  expectSamples(readLines('test/fixtures/stored-before-level-6.txt')))

test('the fixtures of the highest level have every field, and a sample of every kind', () => {
  const hints = LEVELS.max === RELEASED_LEVEL ? NEW_HINTS : []
  expect(FIELDS.toSorted(), ADVICE).toEqual([...read(LEVELS.max, 'fields'), ...hints].sort())
  const labels = read(LEVELS.max, 'bytes').map(line => line.split(': ')[0])
  expect([...DERIVED.keys(), ...HAND_WRITTEN.keys()], ADVICE).toEqual(labels)
})

test('every exported schema is part of a recorded schema', async () => {
  const covered = new Set<string>()
  const cover = (format: wire.Format): void => {
    covered.add(JSON.stringify(format))
    if (typeof format !== 'string') Object.values(format).forEach(cover)
  }
  for (const { format } of Object.values(SCHEMAS)) cover(format)
  const missing: string[] = []
  for (const folder of ['membership', 'store']) {
    for (const name of readdirSync(folder, { recursive: true, encoding: 'utf8' })) {
      const file = `${folder}/${name}`
      // The files of backups have their own format version and fixtures.
      if (file.startsWith('store/backup')) continue
      if (!file.endsWith('.ts') || !/^export const .* = (wire\.)?(union|object)\(/m.test(readFileSync(file, 'utf8')))
        continue
      const path = resolve(`dist/${file.replace(/ts$/, 'js')}`)
      for (const [exported, value] of Object.entries((await import(pathToFileURL(path).href)) as object)) {
        const { format } = (value ?? {}) as Partial<wire.Schema<unknown>>
        if (typeof format === 'object' && !covered.has(JSON.stringify(format))) missing.push(`${file}: ${exported}`)
      }
    }
  }
  expect(missing, 'add these to test/unit/formats/schemas.ts').toEqual([])
})
