/**
 * Renders the API reference as Markdown, from the declaration files of the build: a page per entry point, and for
 * `coterie` a page per subject.
 *
 * Leaves out `@internal` names, non-public members, and members inherited from other packages or from a type that has
 * its own section. Low-level exports are listed by name only.
 */
import { resolve } from 'node:path'
import ts from 'typescript'
import { SUBJECTS, subjectOf } from './api-subjects.ts'

/** Page name, then the import specifiers on that page with their modules. */
const ENTRY_POINTS: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  coterie: { coterie: 'store/index' },
  membership: { 'coterie/membership': 'membership/index' },
  ring: { 'coterie/ring': 'ring/index' },
  testing: { 'coterie/testing': 'store/testing/index' },
  adapters: {
    'coterie/keyv': 'store/adapters/keyv',
    'coterie/express-session': 'store/adapters/express-session',
    'coterie/express-rate-limit': 'store/adapters/express-rate-limit'
  },
  engines: { 'coterie/engines/sqlite': 'store/engines/sqlite', 'coterie/engines/lmdb': 'store/engines/lmdb' }
}

/** Exports that few programs need. They are public like the others, but the reference lists only their names. */
const ADVANCED: ReadonlySet<string> = new Set([
  // Nodes and clients in an environment of your own, and the wire.
  'AgreedState',
  'ClientComponents',
  'createAgreedStateFold',
  'decodeAgreedState',
  'DiskGauge',
  'NodeComponents',
  'Operation',
  'OperationId',
  'ServiceMembership',
  'ServiceNode',
  'StartableDetector',
  'StoreSettings',
  'WIRE_LIMITS',
  // The steps of `coterie force`.
  'ForcedPartition',
  'ForceOrder',
  'ForcePlan',
  'planForce',
  'Survey',
  'SurveyRow',
  'Survivor',
  // The parts of the membership protocol.
  'classicQuorum',
  'Cut',
  'fastQuorum',
  'FencedStore',
  'foundingConfiguration',
  'GossipBroadcaster',
  'memberIndex',
  'nextConfiguration',
  'PhiAccrual',
  'StandInComponents',
  'TallyExplanation',
  'UnicastBroadcaster',
  'Update',
  'View',
  'WindowedPing',
  // Placement strategies that are written from scratch.
  'beginStep',
  'decodeTable',
  'DEPARTED_STORES_MAX',
  'Draft',
  'encodeTable',
  'finishStep',
  'FoldState',
  'Order',
  'PlacementTable',
  'Step',
  'StoreRecord',
  'TableData',
  'TokenRingState'
])

/** Types whose members are described in another place, with a link to it. */
const DESCRIBED_ELSEWHERE: ReadonlyMap<string, string> = new Map([
  ['SublevelMethods', '[`Client`](#client)'],
  ['NodeOptions', '[Options](../options.md#node-options)'],
  ['ClientOptions', '[Options](../options.md#client-options)'],
  ['ConnectOptions', '[Options](../options.md#client-options)'],
  ['MembershipCounters', '[Membership metrics](../metrics.md#counters)'],
  ['MembershipGauges', '[Membership metrics](../metrics.md#gauges)'],
  ['MembershipTuning', '[Membership options](../options.md#membership)']
])

/** Exports whose nested objects are described although their types cannot be imported: users read or write them. */
const WITH_NESTED_TYPES: ReadonlySet<string> = new Set([
  'createJsonLog',
  'NodeStatus',
  'RebalanceStatus',
  'TestWorld',
  'TestWorldOptions'
])

const GROUPS = [
  ['Functions', ts.SymbolFlags.Function],
  ['Classes', ts.SymbolFlags.Class],
  ['Constants', ts.SymbolFlags.Variable],
  ['Types', ts.SymbolFlags.Type]
] as const

const COLUMNS = 120
const printer = ts.createPrinter({ removeComments: true, omitTrailingSemicolon: true })
export const declarationFile = (module: string): string => resolve(`dist/${module}.d.ts`)

export const programOf = (modules: readonly string[]): ts.Program =>
  ts.createProgram(modules.map(declarationFile), {
    module: ts.ModuleKind.NodeNext,
    lib: ['lib.es2025.d.ts', 'lib.esnext.collection.d.ts', 'lib.esnext.disposable.d.ts'],
    strict: true
  })

/** False for a declaration of another package or of the standard library. */
export const isOwn = (program: ts.Program, node: ts.Node): boolean =>
  !program.isSourceFileFromExternalLibrary(node.getSourceFile()) &&
  !program.isSourceFileDefaultLibrary(node.getSourceFile())

/** Wraps at spaces outside inline code, and never starts a line with something that Markdown reads as a list. */
function wrap(text: string, indent = ''): string {
  const lines = ['']
  for (const word of text.match(/(?:`[^`]*`|\S)+(?: (?:[-+*>]|\d+\.)(?= |$))*/g) ?? []) {
    const line = lines.at(-1)!
    if (line === '') lines[0] = word
    else if (line.length + 1 + word.length > COLUMNS) lines.push(indent + word)
    else lines[lines.length - 1] = `${line} ${word}`
  }
  return lines.join('\n')
}

const oneLine = (text: string): string => text.replace(/\s+/g, ' ').trim()

/** A declaration as a user would write it, on one line. */
const signatureOf = (node: ts.Node): string =>
  oneLine(printer.printNode(ts.EmitHint.Unspecified, node, node.getSourceFile()))
    .replace(/^(?:export |declare )+|\breadonly (?=[\w'-]+\??:)|import\("[^"]*"\)\.|;$/g, '')
    .replace(/^([\w]+\?: .*) \| undefined$/, '$1')
    .replaceAll('; }', ' }')

/** The comment of a declaration. That of `export { name }` is attached to the statement or to the name. */
function commentOf(node: ts.Node): ts.JSDoc | undefined {
  const own = ts.getJSDocCommentsAndTags(node).findLast(ts.isJSDoc)
  // The first comment of a file describes the file, unless the declaration follows it directly.
  const describesFile = own?.pos === 0 && ts.isExportDeclaration(own.parent)
  if (own !== undefined && !describesFile) return own
  return ts.isExportSpecifier(node) ? commentOf(node.parent.parent) : undefined
}

const commentsOf = (nodes: readonly ts.Node[]): ts.JSDoc[] => nodes.flatMap(node => commentOf(node) ?? [])
const hasTag = (nodes: readonly ts.Node[], name: string): boolean =>
  commentsOf(nodes).some(({ tags = [] }) => tags.some(tag => tag.tagName.text === name))

const textOf = (comment: ts.JSDoc['comment']): string =>
  (ts.getTextOfJSDocComment(comment) ?? '').replace(/\{@link ([^}]*?)\s*\}/g, '`$1`')

function renderTag(tag: ts.JSDocTag): string {
  const name = tag.tagName.text
  const label = name[0]!.toUpperCase() + name.slice(1)
  const text = textOf(tag.comment).replace(/^- /, '')
  if (name === 'example') return text.includes('```') ? text : `\`\`\`\n${text}\n\`\`\``
  if (ts.isJSDocParameterTag(tag)) return `\`${tag.name.getText()}\`: ${text}`
  if (ts.isJSDocSeeTag(tag)) return `*See:* ${tag.name?.getText() ?? ''}${text}`
  const type = ts.isJSDocThrowsTag(tag) && tag.typeExpression ? `\`${tag.typeExpression.type.getText()}\` ` : ''
  return `*${label}:* ${type}${text}`
}

/** The paragraphs, list items, code blocks and tags of the comments. */
function paragraphsOf(nodes: readonly ts.Node[]): string[] {
  const texts = commentsOf(nodes).flatMap(({ comment, tags = [] }) => [textOf(comment), ...tags.map(renderTag)])
  return [...new Set(texts)]
    .flatMap(text => text.split(/(```[^]*?```)/))
    .flatMap(part =>
      // Examples in comments are fragments, so they get a language that the sample runner ignores.
      part.startsWith('```')
        ? part.replace(/^```\w*/, '```typescript')
        : part.split(/\n\s*\n|\n(?=- |\d+\. )/).map(oneLine)
    )
    .filter(paragraph => paragraph !== '')
}

const renderParagraph = (paragraph: string, indent = ''): string =>
  paragraph.startsWith('```') ? paragraph.replace(/^/gm, indent) : indent + wrap(paragraph, indent)

/** Matches what `renderTag` returns for a parameter or a labelled tag. */
const TAG_LINE = /^(?:`[\w.]+`:|\*\w+:\*) /

/** The comments as Markdown. A tag continues the paragraph before it, on a new line. */
function renderComment(nodes: readonly ts.Node[], indent = ''): string {
  const paragraphs = paragraphsOf(nodes)
  const separatorBefore = (index: number): string => {
    if (index === 0) return ''
    const followsText = !/^(?:```|- |\d+\. )/.test(paragraphs[index - 1]!)
    return followsText && TAG_LINE.test(paragraphs[index]!) ? '\\\n' : '\n\n'
  }
  return paragraphs.map((paragraph, index) => separatorBefore(index) + renderParagraph(paragraph, indent)).join('')
}

const listNames = (names: readonly string[]): string => names.map(name => `\`${name}\``).join(', ')

/**
 * One list item: the signatures of a member, its comment, and the fields of an inline object type that has comments.
 */
function renderMember(declarations: readonly ts.Declaration[], indent = ''): string {
  const [first] = declarations as readonly [ts.Declaration]
  const literal =
    ts.isPropertySignature(first) && first.type && ts.isTypeLiteralNode(first.type) ? first.type : undefined
  const fields = literal !== undefined && commentsOf(literal.members).length > 0 ? literal.members : []
  const signatures = declarations
    .filter(node => !ts.isSetAccessor(node))
    .map(node => `\`${fields.length > 0 ? signatureOf(node).replace(/\{.*/, 'object') : signatureOf(node)}\``)
  const inner = `${indent}  `
  const comment = renderComment(declarations, inner)
  const head = [...new Set(signatures)].join(`\\\n${inner}`)
  const item = `${indent}- ${head}${comment === '' ? '' : '\\\n'}${comment}`
  return [item, ...fields.map(field => renderMember([field], inner))].join('\n')
}

/** True for a type that is derived from a wire schema. Its declaration tells a reader nothing, so it is expanded. */
const isInferred = (node: ts.Node): node is ts.TypeAliasDeclaration =>
  ts.isTypeAliasDeclaration(node) && /^(?:\w+\.)?Infer</.test(node.type.getText())

const isPublic = (node: ts.Declaration): boolean =>
  (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier) === 0 &&
  !/^[#_]/.test(ts.getNameOfDeclaration(node)?.getText() ?? '')

interface Export {
  readonly name: string
  readonly symbol: ts.Symbol
  readonly flags: ts.SymbolFlags
  /** The places where an entry point exports the name. */
  readonly specifiers: readonly ts.Declaration[]
  readonly declarations: readonly ts.Declaration[]
}

/** A wire schema has the same name as its type. Unless the value is exported too, only the type is described. */
function entryOf(name: string, symbol: ts.Symbol, specifiers: readonly ts.Declaration[]): Export {
  const { flags, declarations = [] } = symbol
  const isTypeOnly = flags & ts.SymbolFlags.Type && specifiers.every(ts.isTypeOnlyImportOrExportDeclaration)
  if (!isTypeOnly) return { name, symbol, flags, specifiers, declarations }
  const types = declarations.filter(node => !ts.isVariableDeclaration(node))
  return { name, symbol, flags: flags & ~ts.SymbolFlags.Variable, specifiers, declarations: types }
}

/** The comment of a deprecated alias, or undefined if the export is not one. */
function deprecationOf({ specifiers, declarations }: Export): string | undefined {
  const nodes = [specifiers, declarations].find(candidates => hasTag(candidates, 'deprecated'))
  return nodes && paragraphsOf(nodes).join(' ').replace('*Deprecated:* ', '')
}

/** The page that describes an export of the entry point's page `home`. */
const pageOf = ({ declarations }: Export, home: string): string =>
  home === 'coterie' ? subjectOf(declarations[0]!.getSourceFile().fileName.split('/dist/').at(-1)!).page : home

const linkOn = (page: string, name: string): string => `[\`${name}\`](${page}#${name.toLowerCase()})`

const hasSection = (entry: Export): boolean => !ADVANCED.has(entry.name) && deprecationOf(entry) === undefined

export function apiReference(): { pages: Map<string, string>; undocumented: string[] } {
  const modules = Object.values(ENTRY_POINTS).flatMap(entries => Object.values(entries))
  const program = programOf(modules)
  const checker = program.getTypeChecker()

  const resolveAlias = (symbol: ts.Symbol): ts.Symbol =>
    symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol

  const exportsOf = (module: string) =>
    checker
      .getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(declarationFile(module))!)!)
      .map(exported => {
        const symbol = resolveAlias(exported)
        return entryOf(exported.name, symbol, exported.declarations ?? [])
      })
      .filter(({ specifiers, declarations }) => !hasTag([...specifiers, ...declarations], 'internal'))
      .sort((a, b) => a.name.localeCompare(b.name, 'en'))

  const exported = modules.flatMap(exportsOf)
  const unknown = [...ADVANCED, ...DESCRIBED_ELSEWHERE.keys(), ...WITH_NESTED_TYPES].filter(
    name => !exported.some(entry => entry.name === name)
  )
  if (unknown.length > 0) throw new Error(`The generator lists names that are not exported: ${unknown.join(', ')}`)

  const importable = new Set<ts.Node>(exported.flatMap(({ declarations }) => declarations))
  const described = exported.filter(hasSection)
  const withSection = new Set<ts.Node>(described.flatMap(({ declarations }) => declarations))

  /** The types with a section that a class, an interface or an intersection extends. */
  function basesOf({ declarations }: Export): Export[] {
    const names = declarations.flatMap<ts.Node>(node => {
      if (ts.isTypeAliasDeclaration(node) && ts.isIntersectionTypeNode(node.type))
        return node.type.types.filter(ts.isTypeReferenceNode).map(({ typeName }) => typeName)
      if (!ts.isClassDeclaration(node) && !ts.isInterfaceDeclaration(node)) return []
      const clause = node.heritageClauses?.find(({ token }) => token === ts.SyntaxKind.ExtendsKeyword)
      return clause?.types.map(({ expression }) => expression) ?? []
    })
    const symbols = names.flatMap(name => checker.getSymbolAtLocation(name) ?? []).map(resolveAlias)
    return symbols.flatMap(symbol => described.find(entry => entry.symbol === symbol) ?? [])
  }

  /** A base class that is a constant of the type `typeof Class` is shown as that class. */
  function heritageOf(clause: ts.HeritageClause): string {
    const base = clause.types[0]!.expression
    const symbol = checker.getSymbolAtLocation(base)
    const declaration = symbol && resolveAlias(symbol).valueDeclaration
    const type = declaration && ts.isVariableDeclaration(declaration) ? declaration.type : undefined
    const signature = signatureOf(clause)
    return type && ts.isTypeQueryNode(type) ? signature.replace(base.getText(), type.exprName.getText()) : signature
  }

  /** @param from the page of the link, which belongs to the entry point's page `home` */
  function linkTo(target: Export, home: string, from: string): string {
    const hasIt = (page: string): boolean =>
      Object.values(ENTRY_POINTS[page]!).some(module => exportsOf(module).some(entry => entry.symbol === target.symbol))
    const page = pageOf(target, hasIt(home) ? home : Object.keys(ENTRY_POINTS).find(hasIt)!)
    return linkOn(page === from ? '' : `${page}.md`, target.name)
  }

  /** The declarations of each member, including the inherited members that no base type's section describes. */
  function membersOf(entry: Export): ts.Declaration[][] {
    const { symbol, declarations } = entry
    const inherited = new Set(
      basesOf(entry)
        .flatMap(base => checker.getDeclaredTypeOfSymbol(base.symbol).getProperties())
        .flatMap(property => property.declarations ?? [])
    )
    const belongsHere = (node: ts.Declaration): boolean =>
      isOwn(program, node) &&
      (declarations.includes(node.parent as ts.Declaration) || !(withSection.has(node.parent) || inherited.has(node)))
    const inClass = declarations.filter(ts.isClassDeclaration).flatMap(({ members }) => members)
    const statics = inClass.filter(node => ts.getCombinedModifierFlags(node) & ts.ModifierFlags.Static)
    const type = checker.getDeclaredTypeOfSymbol(symbol)
    return [
      inClass.filter(ts.isConstructorDeclaration),
      ...statics.map(node => [node]),
      type.getCallSignatures().map(signature => signature.getDeclaration()),
      ...type.getProperties().map(property => property.declarations ?? [])
    ]
      .map(nodes => nodes.filter(node => isPublic(node) && belongsHere(node)))
      .filter(nodes => nodes.length > 0 && !hasTag(nodes, 'internal'))
  }

  /** The types that `roots` mention, directly or through each other, but that no entry point exports. */
  function nestedTypes(roots: readonly Export[]): Export[] {
    const related = new Map<ts.Symbol, Export>()
    const visitEntry = (entry: Export): void => {
      const hasMembers = entry.symbol.flags & (ts.SymbolFlags.Class | ts.SymbolFlags.Interface)
      // Users get instances from factory functions, so the arguments of constructors are not followed.
      const nodes = hasMembers
        ? membersOf(entry)
            .flat()
            .filter(node => !ts.isConstructorDeclaration(node))
        : entry.declarations
      for (const node of nodes) if (!isInferred(node)) visit(node)
    }
    const visit = (node: ts.Node): void => {
      const named = ts.isTypeReferenceNode(node) ? checker.getSymbolAtLocation(node.typeName) : undefined
      const symbol = named && resolveAlias(named)
      if (symbol && symbol.flags & (ts.SymbolFlags.Interface | ts.SymbolFlags.TypeAlias) && !related.has(symbol)) {
        const entry = entryOf(symbol.name, symbol, [])
        const isMissing = entry.declarations.every(
          declaration => isOwn(program, declaration) && !importable.has(declaration)
        )
        if (isMissing && !hasTag(entry.declarations, 'internal')) {
          related.set(symbol, entry)
          visitEntry(entry)
        }
      }
      ts.forEachChild(node, visit)
    }
    for (const entry of roots) visitEntry(entry)
    return [...related.values()].sort((a, b) => a.name.localeCompare(b.name, 'en'))
  }

  function renderExport(entry: Export, home: string, page: string): string[] {
    const { name, symbol, declarations } = entry
    const hasMembers = (symbol.flags & (ts.SymbolFlags.Class | ts.SymbolFlags.Interface)) !== 0
    const signatures = declarations.map(node => {
      if (isInferred(node)) {
        const flags = ts.TypeFormatFlags.InTypeAlias | ts.TypeFormatFlags.NoTruncation
        const type = checker.typeToString(checker.getTypeAtLocation(node), undefined, flags)
        return `type ${name} = ${type.replace(/readonly |<ArrayBufferLike>/g, '').replaceAll('; }', ' }')}`
      }
      if (ts.isVariableDeclaration(node)) return `const ${signatureOf(node)}`
      if (!ts.isClassDeclaration(node) && !ts.isInterfaceDeclaration(node)) return signatureOf(node)
      const parameters = node.typeParameters === undefined ? '' : `<${node.typeParameters.map(signatureOf).join(', ')}>`
      const heritage = node.heritageClauses?.map(heritageOf) ?? []
      return [ts.isClassDeclaration(node) ? 'class' : 'interface', name + parameters, ...heritage].join(' ')
    })
    // A type alias shows its fields in the signature, so they are listed only for the sake of their comments.
    const members = hasMembers
      ? membersOf(entry)
      : symbol.flags & ts.SymbolFlags.TypeAlias
        ? membersOf(entry).filter(nodes => commentsOf(nodes).length > 0)
        : []
    const elsewhere = DESCRIBED_ELSEWHERE.get(name)
    const memberNames = (): string[] => members.map(([node]) => ts.getNameOfDeclaration(node)!.getText())
    const bases = basesOf(entry).map(base => linkTo(base, home, page))
    return [
      `### ${name}`,
      ['```typescript', ...signatures.map(signature => wrap(signature, '  ')), '```'].join('\n'),
      renderComment(declarations),
      bases.length === 0 ? '' : wrap(`It has the members of ${bases.join(' and ')}.`),
      elsewhere === undefined
        ? members.map(nodes => renderMember(nodes)).join('\n')
        : wrap(`See ${elsewhere} for ${listNames(memberNames())}.`)
    ].filter(part => part !== '')
  }

  function renderSections(entries: readonly Export[], home: string, page: string): string[] {
    const render = (entry: Export): string[] => renderExport(entry, home, page)
    const sections = GROUPS.flatMap(([title], index) => {
      const group = entries.filter(entry => GROUPS.findIndex(([, flags]) => entry.flags & flags) === index)
      const contents = wrap(listNames(group.map(({ name }) => name)))
      return group.length === 0 ? [] : [`## ${title}`, contents, ...group.flatMap(render)]
    })
    const nested = nestedTypes(entries.filter(({ name }) => WITH_NESTED_TYPES.has(name))).flatMap(render)
    const note = 'These types describe parts of the objects above, and cannot be imported.'
    return nested.length === 0 ? sections : [...sections, '## Nested types', note, ...nested]
  }

  /** Adds the page of each subject, and returns their table of contents. */
  function renderSubjects(entries: readonly Export[]): string[] {
    return SUBJECTS.flatMap(({ page, title }) => {
      const own = entries.filter(entry => pageOf(entry, 'coterie') === page)
      const note = 'These are exports of [`coterie`](coterie.md).'
      pages.set(`api/${page}.md`, [`# API: ${title}`, note, ...renderSections(own, 'coterie', page)].join('\n\n'))
      return [`## [${title}](${page}.md)`, wrap(own.map(({ name }) => linkOn(`${page}.md`, name)).join(', '))]
    })
  }

  const pages = new Map<string, string>()
  const undocumented: string[] = []
  for (const [page, entries] of Object.entries(ENTRY_POINTS)) {
    const all = Object.values(entries).flatMap(exportsOf)
    for (const { name, flags, specifiers, declarations } of all) {
      const isValue = (flags & ts.SymbolFlags.Value) !== 0
      if (isValue && commentsOf([...specifiers, ...declarations]).length === 0) undocumented.push(`${page}: ${name}`)
    }
    // Several entry points of a page may export the same type.
    const distinct = all.filter((entry, index) => all.findIndex(({ name }) => name === entry.name) === index)
    const shown = distinct.filter(hasSection)
    const sections = page === 'coterie' ? renderSubjects(shown) : renderSections(shown, page, page)
    const advanced = all.map(({ name }) => name).filter(name => ADVANCED.has(name))
    if (advanced.length > 0)
      sections.push(
        '## Advanced',
        'These low-level exports are as stable as the others. Their type declarations document them.',
        wrap(listNames(advanced))
      )
    const deprecated = all.flatMap(entry => {
      const advice = deprecationOf(entry)
      return advice === undefined ? [] : wrap(`- \`${entry.name}\`: ${advice}`, '  ')
    })
    if (deprecated.length > 0) sections.push('## Deprecated', deprecated.join('\n'))
    const title = Object.keys(entries).map(specifier => `\`${specifier}\``)
    pages.set(`api/${page}.md`, [`# API: ${title.join(', ')}`, ...sections].join('\n\n'))
  }
  return { pages, undocumented }
}
