/**
 * The options that each method of a client, a sublevel, a batch, a transaction and a queue accepts. To give a method an
 * option, declare it here and in the method's type.
 *
 * An unknown option is refused, unless a hook or a listener exists that could read it. Even then, a misspelt option and
 * a name that another store uses for a condition or an expiry are refused.
 *
 * Pure.
 */
import { describeValue } from '../../../membership/base/index.ts'
import {
  type Advice,
  anyValue,
  bound,
  flag,
  type MethodDeclaration,
  optional,
  type OptionRule,
  type OptionRules,
  optionTables,
  rangeLimit
} from '../../base/option-table.ts'
import { optionChecks } from '../../base/validation.ts'
import { WIRE_LIMITS } from '../../protocol/records/wire-limits.ts'
import { fenceOf } from './lock-fence.ts'
import { callConsistency, callDeadlineMs, type ReadOptions } from '../base/options.ts'

/** The option that names the run of a transaction. It is a string because abstract-level drops symbols from a range. */
export const RUN = 'coterie.transaction'

const { fail, integer } = optionChecks

// Rules

const ifVersion: OptionRule = (value, name, { ifAbsent }) => {
  if (value !== undefined) integer(value, name, 1, Number.MAX_SAFE_INTEGER)
  else if (ifAbsent !== true)
    fail(
      'ifVersion is undefined: write entry ? { ifVersion: entry.version } : { ifAbsent: true }, or leave it out to ' +
        'write without a condition'
    )
}

const lock: OptionRule = value => {
  if (fenceOf(value) !== undefined) return
  const given = value instanceof Promise ? 'a promise: await it first' : describeValue(value)
  fail(`the option lock must be the object that db.lock() or db.elect() has returned, not ${given}`)
}

const sublevel: OptionRule = value =>
  value == null || optionChecks.object<{ prefixKey: unknown }>(value, 'sublevel', 'a sublevel', ['prefixKey'])

/** An undefined tag would widen a query to all partitions. */
const tag: OptionRule = value =>
  value instanceof Uint8Array ||
  (typeof value === 'string' && value.isWellFormed()) ||
  fail(`the option tag must be text or bytes, not ${describeValue(value)}: leave it out to query all partitions`)

const ttlMs: OptionRule = optional((value, name) => integer(value, name, 1, WIRE_LIMITS.ttlMsMax))

const floor: OptionRule = optional((value, name) =>
  integer(value, name, -Number.MAX_SAFE_INTEGER, Number.MAX_SAFE_INTEGER)
)

const named = (...names: string[]): OptionRules => Object.fromEntries(names.map(name => [name, anyValue]))

// Groups of options

const CALL: OptionRules = {
  deadlineMs: (_value, _name, options) => callDeadlineMs(options, 0),
  signal: value => optionChecks.signal(value)
}
const ENCODINGS = named('keyEncoding', 'valueEncoding')
/** The tuning options of classic-level, which libraries pass to any database. They never change a result. */
const LEVELDB = named('sync', 'fillCache', 'highWaterMark', 'highWaterMarkBytes')
const INTERNAL = { ...LEVELDB, ...named(RUN) }
const SNAPSHOT = named('snapshot')
const CONDITIONS: OptionRules = { ifVersion, ifAbsent: flag, lock }
const LIFETIME: OptionRules = { ttlMs, keepTtl: flag, ephemeral: flag }
const PUT: OptionRules = { ...CONDITIONS, ...LIFETIME, ...ENCODINGS, sublevel }
const BATCH: OptionRules = { atomic: flag, ...CALL }
/** The encoding decides whether a bound may be undefined, so ranges/range.ts checks that. */
const RANGE: OptionRules = { ...named('gt', 'gte', 'lt', 'lte'), prefix: bound, limit: rangeLimit }
const JOB = named('id', 'delayMs', 'attempts', 'backoffMs', 'onDuplicate')

/** The options that apply to one operation of a batch, although the batch as a whole may have them too. */
export const OPERATION_NAMES: ReadonlySet<string> = new Set(['ifVersion', 'ifAbsent', ...Object.keys(LIFETIME)])
/** The options that only a batch as a whole can have. */
export const BATCH_NAMES: ReadonlySet<string> = new Set(Object.keys(BATCH))

// Advice

const TTL = 'use ttlMs, the time to live in milliseconds'
const VERSION = 'use ifVersion, with the version from getEntry'
const TIMEOUT: Advice = [
  [/^(?:timeout(?:ms)?|deadline)$/, "did you mean 'deadlineMs', the time limit of the call in milliseconds?"]
]
const IN_SUBLEVEL: Advice = [[/^sublevel$/, 'call the method on the sublevel itself']]

const EXPIRY: Advice = [
  [/^(?:ex|expirationttl|expires|exptime|lifetime)$/, `${TTL} (seconds times 1000)`],
  [/^(?:exat|pxat|expiration|expir(?:e|es|y|ation)(?:at|date|time))$/, `${TTL} from now`],
  [/^ignorelease$|^(?:k|preserve|retain).*ttl$|^keepttl/, 'use keepTtl: true'],
  [/^(?:px|lease|maxage|timetolive)$|expir|^ttl|ttl(?:ms|s|seconds)?$/, TTL]
]

const WRITE_ADVICE: Advice = [
  ...EXPIRY,
  [/^(?:nx|onlyifnew|onlyifabsent|(?:if)?notexists?|createonly|nooverwrite|overwrite)$/, 'use ifAbsent: true'],
  [/^(?:xx|cas|etag|matchvalue|version|versionstamp|(?:mod)?rev(?:ision)?|prev(?:index|value)|onlyifmatch)$/, VERSION],
  [/^(?:conditions?|checks?|onlyif.*|prevexists?|if.*)$/, `use ifAbsent: true, or ${VERSION}`],
  [/^(?:fence|fencing(?:token)?|leadership)$/, 'use lock, with the result of db.lock() or db.elect()'],
  ...TIMEOUT
]

const RANGE_ADVICE: Advice = [
  [/^(?:start|end|min|max|from|to)$/, 'a range has gt, gte, lt, lte and prefix'],
  [/^tag$/, "use a prefix that contains the tag, such as { prefix: '{ada}' }"]
]

const INCREMENT_ADVICE: Advice = [
  [/^(?:if.*|ttlms|keepttl|ephemeral|floor)$/, 'this increment only adds: use db.increment, or read the key and put it']
]

// Methods

const READ: MethodDeclaration = {
  options: {
    consistency: (_value, _name, options) => callConsistency(options as ReadOptions),
    ...SNAPSHOT,
    ...ENCODINGS,
    ...CALL
  },
  unlisted: INTERNAL,
  advice: [...IN_SUBLEVEL, ...TIMEOUT]
}

const WRITE: MethodDeclaration = {
  options: { ...PUT, ...BATCH },
  unlisted: INTERNAL,
  advice: WRITE_ADVICE
}

/** An operation within a batch or a transaction. */
const OPERATION: MethodDeclaration = {
  options: PUT,
  // The operations of a `write` event can be written to another database as they are.
  unlisted: { ...INTERNAL, ...named('type', 'key', 'value', 'encodedKey', 'encodedValue') },
  advice: [[/^(?:atomic|deadlinems|signal)$/, 'pass it to the batch or the transaction as a whole'], ...WRITE_ADVICE]
}

const ITERATOR: MethodDeclaration = {
  options: { ...RANGE, reverse: flag, keys: flag, values: flag, ...SNAPSHOT, ...ENCODINGS, ...CALL },
  unlisted: { ...INTERNAL, ...named('withTtls', 'waitsWhileArriving') },
  advice: [...RANGE_ADVICE, ...IN_SUBLEVEL, ...TIMEOUT]
}

const CALL_ONLY: MethodDeclaration = { options: CALL, advice: TIMEOUT }
const WITH_PROGRESS: MethodDeclaration = { options: { ...CALL, ...named('onProgress') } }

export const OPTIONS = optionTables({
  get: READ,
  getMany: READ,
  has: READ,
  hasMany: READ,
  put: WRITE,
  del: WRITE,
  batch: WRITE,
  // A chained batch has encoded its operations by then.
  write: {
    options: { ...CONDITIONS, ...LIFETIME, ...BATCH },
    unlisted: LEVELDB,
    advice: [[/^(?:sublevel|keyencoding|valueencoding)$/, 'pass it to each put and del'], ...WRITE_ADVICE]
  },
  'an operation': OPERATION,
  'a check': {
    options: { ...CONDITIONS, ...named('keyEncoding'), sublevel },
    unlisted: named('type', 'key', 'valueEncoding'),
    advice: [[/^(?:value|ttlms|keepttl|ephemeral)$/, 'a check only tests ifVersion or ifAbsent'], ...WRITE_ADVICE]
  },
  'an increment': {
    options: { ...named('keyEncoding'), sublevel, lock },
    unlisted: named('type', 'key', 'by', 'valueEncoding'),
    advice: [[/^(?:value|amount|delta)$/, 'use by'], ...INCREMENT_ADVICE]
  },
  increment: {
    options: { ...CALL, ttlMs, ...named('keyEncoding'), keepTtl: flag, floor },
    advice: [[/^min(?:imum)?$/, 'use floor'], ...EXPIRY, ...TIMEOUT]
  },
  touch: {
    options: {
      ttlMs: (value, name, options) => value === Infinity || ttlMs(value, name, options),
      ...named('keyEncoding'),
      ...CALL
    }
  },

  iterator: ITERATOR,
  keys: ITERATOR,
  values: ITERATOR,
  nextv: { options: {}, unlisted: LEVELDB },
  count: { options: { ...RANGE, ...SNAPSHOT, ...named('keyEncoding'), ...CALL }, advice: ITERATOR.advice! },
  clear: {
    options: { ...RANGE, reverse: flag, ...SNAPSHOT, ...named('keyEncoding'), ...CALL },
    unlisted: { ...LEVELDB, ...named('valueEncoding') },
    advice: [
      [
        /^(?:lock|if.*)$/,
        'clear cannot be fenced by a lock or have a condition, so delete the keys in batches instead'
      ],
      ...ITERATOR.advice!
    ],
    refusesUnset: true
  },

  transaction: { options: { ...CALL, lock }, advice: TIMEOUT },
  'a read in a transaction': { options: { ...named('sublevel'), ...ENCODINGS } },
  'an increment in a transaction': { options: named('sublevel', 'keyEncoding'), advice: INCREMENT_ADVICE },
  'a range in a transaction': {
    options: { ...RANGE, reverse: flag, ...named('sublevel'), ...ENCODINGS },
    advice: RANGE_ADVICE
  },
  enqueue: { options: JOB },

  // abstract-level adds `owner`: the client or sublevel that closes the snapshot when it closes itself.
  snapshot: { options: named('tag', 'deadlineMs'), unlisted: named('owner') },
  watch: { options: named('deadlineMs', 'initial', 'signal', 'since', 'waitMs') },
  run: { options: { ...named('tag'), ...CALL } },
  query: { options: { tag, allTags: flag, anyVersion: flag, partial: flag, ...CALL }, advice: TIMEOUT },
  createIndex: {
    options: named('signal'),
    advice: [[/^(?:deadline|timeout)/, 'it has no deadline, so pass a signal']]
  },
  dropIndex: { options: { ...named('fingerprint'), ...CALL }, advice: TIMEOUT, refusesUnset: true },
  lock: { options: named('ttlMs', 'waitMs', 'signal', 'value') },
  oncePer: { options: named('signal') },
  add: { options: { ...JOB, ...CALL } },
  schedule: {
    options: { ...named('cron', 'timeZone', 'attempts', 'backoffMs'), ...CALL },
    advice: [[/^tz$/, 'use timeZone'], [/^(?:pattern|every)$/, 'use cron'], ...TIMEOUT]
  },
  work: { options: named('concurrency', 'signal', 'leaseMs', 'onError') },
  waitFor: WITH_PROGRESS,
  check: WITH_PROGRESS,
  'this call': CALL_ONLY
})

/**
 * Refuses the options of a call among those of a sublevel or of `CoterieLevel`, where they look like defaults for every
 * call. Other names may be meant for hooks or for another database.
 * @throws {StoreError} STORE_INVALID_OPTIONS
 */
export function refuseCallOptions(options: unknown, what: string): void {
  const given = optionChecks.record(options ?? {}, `the options of ${what}`)
  const names = [...OPERATION_NAMES, ...BATCH_NAMES, 'lock', 'consistency', 'snapshot']
  const name = names.find(name => given[name] !== undefined)
  if (name !== undefined) fail(`${name} is not an option of ${what}: pass it to each call`)
}
