/**
 * Renders the tables of options, metrics and alerts from their declarations: the TSDoc in the build's declaration files,
 * the metric families, and the alert rules.
 */
import { readFileSync } from 'node:fs'
import ts from 'typescript'
import { parse as parseYaml } from 'yaml'
import { PRESETS } from '../../membership/model/options.ts'
import { FAMILIES } from '../../store/http/reports/metrics.ts'
import { REPLICATION_DEFAULTS } from '../../store/server/node/setup/options.ts'
import { declarationFile, isOwn, programOf } from './api-reference.ts'

/** The module that declares each type whose fields make a table. */
const MODULES = {
  NodeOptions: 'store/server/node/setup/options',
  PartitionHostOptions: 'store/server/partitions/host-options',
  ConnectOptions: 'store/client/connect',
  MembershipTuning: 'membership/model/options',
  Counters: 'membership/protocol/counters',
  MembershipGauges: 'membership/metrics'
} as const

type Row = readonly [name: string, ...cells: string[]]

interface AlertRule {
  readonly alert: string
  readonly for?: string
  readonly labels: { readonly severity: string }
  readonly annotations: { readonly summary: string; readonly description: string }
}

function table(header: readonly string[], rows: readonly Row[]): string {
  const cell = (text: string): string => text.replace(/\s+/g, ' ').replaceAll('|', '\\|')
  return [header, header.map(() => '---'), ...rows.map(([name, ...cells]) => [`\`${name}\``, ...cells])]
    .map(cells => `| ${cells.map(cell).join(' | ')} |`)
    .join('\n')
}

function alertRows(): Row[] {
  const { groups } = parseYaml(readFileSync('examples/deploy/alerts.yaml', 'utf8')) as {
    groups: { rules: AlertRule[] }[]
  }
  const withPlaceholders = (template: string): string =>
    template.replace(/\{\{ \$labels\.(\w+) \}\}/g, '*$1*').replace(/\{\{ \$value.*?\}\}B?/g, '*N*')
  return groups
    .flatMap(({ rules }) => rules)
    .map(({ alert, for: delay = '', labels, annotations: { summary, description } }) => [
      alert,
      labels.severity,
      delay,
      withPlaceholders(summary),
      description
    ])
}

/** The tables of each written page, in the order of its `<!-- Generated … -->` regions. */
export function generatedTables(): Map<string, string[]> {
  const program = programOf(Object.values(MODULES))
  const checker = program.getTypeChecker()

  /** The fields of a type, except `@internal` ones and those that it inherits from other packages. */
  function fieldsOf(type: keyof typeof MODULES): { name: string; text: string; defaultText: string | undefined }[] {
    const module = checker.getSymbolAtLocation(program.getSourceFile(declarationFile(MODULES[type]))!)!
    return checker
      .getDeclaredTypeOfSymbol(checker.tryGetMemberInModuleExports(type, module)!)
      .getProperties()
      .filter(({ declarations = [] }) => declarations.every(node => isOwn(program, node)))
      .filter(field => !field.getJsDocTags(checker).some(({ name }) => name === 'internal'))
      .map(field => {
        const comment = ts.displayPartsToString(field.getDocumentationComment(checker))
        if (comment === '') throw new Error(`${type}.${field.name} has no TSDoc comment`)
        const tag = field.getJsDocTags(checker).find(({ name }) => name === 'default')
        const text = comment.replace(/\{@link ([^}]*?)\s*\}/g, '`$1`')
        return { name: field.name, text, defaultText: tag && ts.displayPartsToString(tag.text) }
      })
  }

  const options = (type: keyof typeof MODULES, defaults: Readonly<Record<string, unknown>> = {}): string =>
    table(
      ['Option', 'Default', 'Description'],
      fieldsOf(type).map(({ name, text, defaultText }) => [name, defaultText ?? String(defaults[name] ?? ''), text])
    )
  const described = (header: string, type: keyof typeof MODULES): string =>
    table(
      [header, 'Description'],
      fieldsOf(type).map(({ name, text }) => [name, text])
    )
  const presets = fieldsOf('MembershipTuning').map(
    ({ name, text }): Row => [name, ...Object.values(PRESETS).map(preset => String(Reflect.get(preset, name))), text]
  )
  const metrics = FAMILIES.map(({ name, type, help }): Row => [name, type, help])

  return new Map([
    [
      'store/docs/reference/options.md',
      [
        options('NodeOptions'),
        options('ConnectOptions'),
        options('PartitionHostOptions', { ...REPLICATION_DEFAULTS }),
        table(['Option', ...Object.keys(PRESETS), 'Description'], presets)
      ]
    ],
    [
      'store/docs/reference/metrics.md',
      [
        table(['Metric', 'Type', 'Description'], metrics),
        table(['Alert', 'Severity', 'After', 'Message', 'What to do'], alertRows()),
        described('Counter', 'Counters'),
        described('Gauge', 'MembershipGauges')
      ]
    ]
  ])
}
