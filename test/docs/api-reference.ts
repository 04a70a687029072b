/**
 * Renders the API reference as Markdown, one page per entry point, from the declaration files of the build.
 *
 * Leaves out `@internal` names, non-public members, and members inherited from other packages or from a type that has
 * its own section.
 */
import { resolve } from 'node:path'
import ts from 'typescript'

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

const GROUPS = [
  ['Functions', ts.SymbolFlags.Function],
  ['Classes', ts.SymbolFlags.Class],
  ['Constants', ts.SymbolFlags.Variable],
  ['Types', ts.SymbolFlags.Type]
] as const

const COLUMNS = 120
const printer = ts.createPrinter({ removeComments: true, omitTrailingSemicolon: true })
const declarationFile = (module: string): string => resolve(`dist/${module}.d.ts`)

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
  const comment = paragraphsOf(declarations).map(paragraph => renderParagraph(paragraph, inner))
  const head = [...new Set(signatures)].join(`\\\n${inner}`)
  const item = `${indent}- ${head}${comment.length > 0 ? '\\\n' : ''}${comment.join('\n\n')}`
  return [item, ...fields.map(field => renderMember([field], inner))].join('\n\n')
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

export function apiReference(): { pages: Map<string, string>; undocumented: string[] } {
  const modules = Object.values(ENTRY_POINTS).flatMap(entries => Object.values(entries))
  const program = ts.createProgram(modules.map(declarationFile), {
    module: ts.ModuleKind.NodeNext,
    lib: ['lib.es2023.d.ts', 'lib.esnext.disposable.d.ts'],
    strict: true
  })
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

  const withSection = new Set<ts.Node>(modules.flatMap(exportsOf).flatMap(({ declarations }) => declarations))

  const isOwn = (node: ts.Node): boolean =>
    !program.isSourceFileFromExternalLibrary(node.getSourceFile()) &&
    !program.isSourceFileDefaultLibrary(node.getSourceFile())

  /** The declarations of each member, including those inherited from base types that are not exported. */
  function membersOf({ symbol, declarations }: Export): ts.Declaration[][] {
    const belongsHere = (node: ts.Declaration): boolean =>
      isOwn(node) && (declarations.includes(node.parent as ts.Declaration) || !withSection.has(node.parent))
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

  /** The types that public signatures mention, directly or through each other, but that no entry point exports. */
  function relatedTypes(exported: readonly Export[]): Export[] {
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
        const isMissing = entry.declarations.every(declaration => isOwn(declaration) && !withSection.has(declaration))
        if (isMissing && !hasTag(entry.declarations, 'internal')) {
          related.set(symbol, entry)
          visitEntry(entry)
        }
      }
      ts.forEachChild(node, visit)
    }
    for (const entry of exported) visitEntry(entry)
    return [...related.values()].sort((a, b) => a.name.localeCompare(b.name, 'en'))
  }

  function renderExport(entry: Export): string[] {
    const { name, symbol, specifiers, declarations } = entry
    if (name !== symbol.name && hasTag(specifiers, 'deprecated')) {
      return [`### ${name}`, ...paragraphsOf(specifiers).map(paragraph => renderParagraph(paragraph))]
    }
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
      const heritage = node.heritageClauses?.map(signatureOf) ?? []
      return [ts.isClassDeclaration(node) ? 'class' : 'interface', name + parameters, ...heritage].join(' ')
    })
    const isDeprecatedAlias = declarations.every(ts.isTypeAliasDeclaration) && hasTag(declarations, 'deprecated')
    // A type alias shows its fields in the signature, so they are listed only for the sake of their comments.
    const members = hasMembers
      ? membersOf(entry)
      : symbol.flags & ts.SymbolFlags.TypeAlias && !isDeprecatedAlias
        ? membersOf(entry).filter(nodes => commentsOf(nodes).length > 0)
        : []
    return [
      `### ${name}`,
      ['```typescript', ...signatures.map(signature => wrap(signature, '  ')), '```'].join('\n'),
      ...paragraphsOf(declarations).map(paragraph => renderParagraph(paragraph)),
      ...members.map(nodes => renderMember(nodes))
    ]
  }

  const pages = new Map<string, string>()
  const undocumented: string[] = []
  for (const [page, entries] of Object.entries(ENTRY_POINTS)) {
    const all = Object.values(entries).flatMap(exportsOf)
    for (const { name, flags, specifiers, declarations } of all) {
      const isValue = (flags & ts.SymbolFlags.Value) !== 0
      if (isValue && commentsOf([...specifiers, ...declarations]).length === 0) undocumented.push(`${page}: ${name}`)
    }
    const sections = GROUPS.flatMap(([title], index) => {
      const group = all.filter(entry => GROUPS.findIndex(([, flags]) => entry.flags & flags) === index)
      const contents = wrap(group.map(({ name }) => `\`${name}\``).join(', '))
      return group.length === 0 ? [] : [`## ${title}`, contents, ...group.flatMap(renderExport)]
    })
    const related = relatedTypes(all).flatMap(renderExport)
    if (related.length > 0)
      sections.push('## Related types', 'The signatures above use these types, which cannot be imported.', ...related)
    const title = Object.keys(entries).map(specifier => `\`${specifier}\``)
    pages.set(`api/${page}.md`, [`# API: ${title.join(', ')}`, ...sections].join('\n\n'))
  }
  return { pages, undocumented }
}
