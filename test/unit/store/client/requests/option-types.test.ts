/** Every overload of a method has the options that its table lists, and none that its table refuses. */
import { join } from 'node:path'
import ts from 'typescript'
import { expect, test } from 'vitest'
import type { OptionTable } from '../../../../../store/base/option-table.ts'
import { OPTIONS } from '../../../../../store/client/requests/method-options.ts'
import { COMMAND_OPTIONS } from '../../../../../store/server/commands/run.ts'
import { isOwn } from '../../../../docs/api-reference.ts'
import { ROOT } from '../../../repository.ts'
import type { OptionHolders } from './option-holders.ts'

/** By method. `sublevel` has none, because it passes its options on to abstract-level. */
type Tables = Readonly<Record<string, OptionTable | null>>

const CALL = OPTIONS['this call']
const each = (table: OptionTable, ...methods: string[]): Tables =>
  Object.fromEntries(methods.map(name => [name, table]))
const own = (...methods: (keyof typeof OPTIONS)[]): Tables =>
  Object.fromEntries(methods.map(name => [name, OPTIONS[name]]))

const LEVEL: Tables = {
  ...own('get', 'getMany', 'has', 'hasMany', 'put', 'del', 'batch', 'increment', 'touch', 'iterator', 'keys', 'values'),
  ...own('count', 'clear', 'transaction', 'snapshot', 'watch'),
  getEntry: OPTIONS.get,
  getEntries: OPTIONS.getMany,
  putEntry: OPTIONS.put,
  delEntry: OPTIONS.del,
  batchEntries: OPTIONS.batch,
  incrementEntry: OPTIONS.increment,
  sublevel: null
}
const OPERATION: Tables = { ...each(OPTIONS['an operation'], 'put', 'del'), check: OPTIONS['a check'] }

const TABLES: Readonly<Record<keyof OptionHolders, Tables>> = {
  client: {
    ...LEVEL,
    ...own('run', 'query', 'createIndex', 'dropIndex', 'lock', 'oncePer', 'waitFor', 'check'),
    ...each(CALL, 'refresh', 'nodeStatus', 'nodeSurvey', 'elected', 'queues', 'openIndex'),
    runEntry: OPTIONS.run,
    elect: OPTIONS.lock
  },
  sublevel: LEVEL,
  chainedBatch: { ...OPERATION, increment: OPTIONS['an increment'], ...own('write') },
  operation: OPERATION,
  typedOperation: OPERATION,
  transaction: {
    ...each(OPTIONS['a read in a transaction'], 'get', 'getMany', 'has'),
    ...each(OPTIONS['an operation'], 'put', 'del'),
    ...each(OPTIONS['a range in a transaction'], 'iterator', 'keys', 'values'),
    increment: OPTIONS['an increment in a transaction'],
    ...own('enqueue')
  },
  queue: {
    ...own('add', 'work', 'schedule'),
    ...each(CALL, 'counts', 'get', 'jobs', 'cancel', 'retry', 'delete', 'purge', 'remove', 'unschedule', 'schedules')
  },
  snapshot: {},
  command: {
    ...each(COMMAND_OPTIONS.get, 'get', 'getMany'),
    getRange: COMMAND_OPTIONS.getRange,
    put: COMMAND_OPTIONS.put,
    enqueue: COMMAND_OPTIONS.enqueue
  }
}

const PUT_ONLY = ['ifAbsent', 'ttlMs', 'keepTtl', 'ephemeral', 'valueEncoding']

/** Methods share tables, so a table lists these although they mean nothing to the method. The types may refuse them. */
const MEANINGLESS: Readonly<Record<string, readonly string[]>> = {
  has: ['valueEncoding'],
  hasMany: ['valueEncoding'],
  put: ['atomic'],
  putEntry: ['atomic'],
  del: ['atomic', ...PUT_ONLY],
  delEntry: ['atomic', ...PUT_ONLY],
  keys: ['keys', 'values', 'valueEncoding'],
  values: ['keys', 'values']
}

/** These change the types of the other arguments or of the result, so only some overloads have them. */
const SELECTS_OVERLOAD = ['sublevel', 'initial']

const SOURCE = join(ROOT, 'test/unit/store/client/requests/option-holders.ts')
const config = ts.parseJsonConfigFileContent(
  ts.readConfigFile(join(ROOT, 'tsconfig.json'), name => ts.sys.readFile(name)).config,
  ts.sys,
  ROOT
)

const namesIn = (type: ts.Type): string[] =>
  type.isUnion() ? type.types.flatMap(namesIn) : type.getProperties().map(({ name }) => name)

/** By public method, the names of the options of each overload that has any, except those of abstract-level. */
function overloadsOf(program: ts.Program, holder: string): Map<string, string[][]> {
  const checker = program.getTypeChecker()
  const holders = checker.getTypeAtLocation(program.getSourceFile(SOURCE)!.statements.find(ts.isInterfaceDeclaration)!)
  const methods = checker.getTypeOfSymbol(holders.getProperty(holder)!).getProperties()
  const entries = methods.map(method => {
    const signatures = checker
      .getTypeOfSymbol(method)
      .getCallSignatures()
      .filter(signature => isOwn(program, signature.getDeclaration()))
    const options = signatures.flatMap(({ parameters }) => parameters.filter(({ name }) => name === 'options'))
    return [method.name, options.map(parameter => namesIn(checker.getTypeOfSymbol(parameter)))] as const
  })
  return new Map(entries.filter(([name, overloads]) => /^[a-z]/.test(name) && overloads.length > 0))
}

/** Only the results are kept, because other test files share this process, and a compiled program is large. */
function overloadsByHolder(): Map<string, Map<string, string[][]>> {
  const program = ts.createProgram([SOURCE], config.options)
  return new Map(Object.keys(TABLES).map(holder => [holder, overloadsOf(program, holder)]))
}

const OVERLOADS = overloadsByHolder()

test.each(Object.entries(TABLES))('%s', (holder, tables) => {
  const methods = OVERLOADS.get(holder)!
  expect.soft([...methods.keys()].sort()).toEqual(Object.keys(tables).sort())
  const problems = new Set<string>()
  for (const [method, table] of Object.entries(tables)) {
    if (table === null) continue
    const overloads = methods.get(method) ?? []
    for (const name of table.names.filter(name => MEANINGLESS[method]?.includes(name) !== true))
      if (!overloads[SELECTS_OVERLOAD.includes(name) ? 'some' : 'every'](typed => typed.includes(name)))
        problems.add(`${method}: the types refuse ${name}`)
    for (const name of overloads.flat()) if (!table.has(name)) problems.add(`${method}: the table refuses ${name}`)
  }
  expect([...problems]).toEqual([])
})
