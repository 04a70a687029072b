/**
 * The structure of the repository: the folders are the architecture, and documents are right where that can be checked.
 *
 * Mutations caught: a value imported by ring from membership; an import of store by membership; a circle of values between two files,
 * and one of types in another folder; an import of a file that is not there; `export *` and `export default`; a file without
 * its first comment; an absolute path of one machine; in documents, an example with a misspelt option, one
 * that imports what its index does not export, a dead link, a link to a heading that is not there, a link out of the package, an npm command, a
 * file and a folder that do not exist; an error code, an option, a flag and a folder left out; a comment on a file that is gone.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { basename, dirname, join, normalize, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import ts from 'typescript'
import { describe, expect, test } from 'vitest'
import { startCommand } from '../../store/cli/start-command.ts'
import { REPLICATION_DEFAULTS } from '../../store/node/options.ts'

const ROOT = resolve(fileURLToPath(import.meta.url), '../../..')
const LAYERS = ['membership', 'ring', 'store'] as const

/** What is not source: installed, built, or a tool's own. */
const IGNORED = new Set(['node_modules', 'dist', 'coverage', '.git'])

function filesIn (folder: string): string[] {
  return readdirSync(join(ROOT, folder), { withFileTypes: true }).flatMap(entry => {
    const path = join(folder, entry.name)
    return IGNORED.has(entry.name) ? [] : entry.isDirectory() ? filesIn(path) : [path]
  })
}

/** Every file of the repository, relative to the root. */
const paths = filesIn('.').sort()
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8')
const sources = paths.filter(path => path.endsWith('.ts'))
const documents = paths.filter(path => path.endsWith('.md'))

interface Import {
  readonly from: string
  /** A file of this repository, or the name of a package. */
  readonly to: string
  /** It asks for nothing but types. */
  readonly typesOnly: boolean
}

const parse = (path: string): ts.SourceFile => ts.createSourceFile(path, read(path), ts.ScriptTarget.ESNext)
const parsed = new Map(sources.map(path => [path, parse(path)]))

/** Whether an import or export statement names types alone. */
function isTypesOnly (statement: ts.ImportDeclaration | ts.ExportDeclaration): boolean {
  if (ts.isExportDeclaration(statement)) {
    const { exportClause } = statement
    if (statement.isTypeOnly) return true
    return exportClause !== undefined && ts.isNamedExports(exportClause) && exportClause.elements.every(element => element.isTypeOnly)
  }
  const clause = statement.importClause
  if (clause === undefined) return false
  if (clause.phaseModifier === ts.SyntaxKind.TypeKeyword) return true
  const { name, namedBindings: names } = clause
  return name === undefined && names !== undefined && ts.isNamedImports(names) && names.elements.every(element => element.isTypeOnly)
}

function importsOf (path: string): Import[] {
  const imports: Import[] = []
  const add = (specifier: string, typesOnly: boolean): void => {
    imports.push({ from: path, to: specifier.startsWith('.') ? normalize(join(dirname(path), specifier)) : specifier, typesOnly })
  }
  const visit = (node: ts.Node): void => {
    if ((ts.isImportDeclaration(node) || ts.isExportDeclaration(node)) && node.moduleSpecifier !== undefined) {
      add((node.moduleSpecifier as ts.StringLiteral).text, isTypesOnly(node))
    } else if (ts.isCallExpression(node) && node.expression.kind === ts.SyntaxKind.ImportKeyword && ts.isStringLiteral(node.arguments[0]!)) {
      add(node.arguments[0].text, false)
    } else ts.forEachChild(node, visit)
  }
  visit(parsed.get(path)!)
  return imports
}

const imports = sources.flatMap(importsOf)

/** Tarjan's algorithm: the sets of files that import each other, directly or not. */
function cycles (edges: readonly Import[]): string[][] {
  const next = new Map<string, string[]>(sources.map(path => [path, []]))
  for (const { from, to } of edges) if (next.has(to)) next.get(from)!.push(to)
  const index = new Map<string, number>()
  const low = new Map<string, number>()
  const stack: string[] = []
  const found: string[][] = []
  const visit = (path: string): void => {
    index.set(path, index.size)
    low.set(path, index.get(path)!)
    stack.push(path)
    for (const to of next.get(path)!) {
      if (!index.has(to)) {
        visit(to)
        low.set(path, Math.min(low.get(path)!, low.get(to)!))
      } else if (stack.includes(to)) low.set(path, Math.min(low.get(path)!, index.get(to)!))
    }
    if (low.get(path) !== index.get(path)) return
    const cycle = stack.splice(stack.indexOf(path))
    if (cycle.length > 1) found.push(cycle.sort())
  }
  for (const path of sources) if (!index.has(path)) visit(path)
  return found
}

const within = (folder: string) => (path: string): boolean => path.startsWith(`${folder}/`)

/** What every folder of a layer may import: a folder, a folder with all that is in it (`/` at the end), or a file. */
const FOR_ALL: Readonly<Record<string, readonly string[]>> = {
  membership: ['membership/environment'],
  ring: ['membership/'],
  store: ['membership/', 'ring', 'store/errors.ts', 'store/checks.ts', 'store/durations.ts', 'store/joint-signal.ts', 'store/watchful-signal.ts', 'store/text-forms.ts', 'store/words.ts']
}

/**
 * What each folder may import beyond itself and that. Files at the top of a layer may import all of it. Who adds a line here decides how the parts
 * depend on each other: data flows along these lines.
 */
const MAY_IMPORT: Readonly<Record<string, readonly string[]>> = {
  'membership/environment': [],
  'membership/model': [],
  'membership/protocol': ['membership/model'],
  'membership/transport': [],
  'membership/detection': ['membership/model', 'membership/protocol'],
  'membership/detection/stand-in': ['membership/model', 'membership/transport', 'membership/detection'],
  'membership/dissemination': ['membership/model', 'membership/protocol'],
  'membership/cut-detection': ['membership/model', 'membership/protocol', 'membership/dissemination'],
  'membership/consensus': ['membership/model', 'membership/protocol'],
  'membership/succession': ['membership/model', 'membership/protocol', 'membership/consensus', 'membership/cut-detection'],
  'membership/restart': ['membership/model', 'membership/protocol', 'membership/consensus', 'membership/succession'],
  'membership/founding': ['membership/model', 'membership/protocol'],
  'membership/joining': ['membership/model', 'membership/protocol', 'membership/restart', 'membership/founding'],
  'membership/leaving': ['membership/model', 'membership/protocol', 'membership/succession'],
  'membership/member': [
    'membership/model', 'membership/protocol', 'membership/detection', 'membership/dissemination', 'membership/cut-detection', 'membership/consensus',
    'membership/succession', 'membership/joining', 'membership/leaving'
  ],
  'store/protocol': [],
  'store/log': ['store/protocol'],
  'store/replication': ['store/protocol', 'store/log', 'store/replication/state', 'store/replication/transfer', 'store/replication/leader'],
  'store/replication/leader': ['store/protocol', 'store/log', 'store/replication/state', 'store/replication/transfer'],
  'store/replication/transfer': ['store/protocol', 'store/log', 'store/replication/state'],
  'store/replication/state': ['store/protocol', 'store/log'],
  'store/storage': ['store/protocol', 'store/log'],
  'store/peers': ['store/protocol', 'store/log'],
  'store/partitions': ['store/protocol', 'store/log', 'store/peers', 'store/storage', 'store/replication/'],
  'store/operations': ['store/protocol', 'store/log', 'store/peers', 'store/storage', 'store/replication/', 'store/partitions'],
  'store/commands': ['store/protocol', 'store/log', 'store/replication/state'],
  'store/node': ['store/commands', 'store/protocol', 'store/log', 'store/peers', 'store/storage', 'store/replication/', 'store/partitions', 'store/operations'],
  'store/client': ['store/protocol'],
  'store/bulk': ['store/protocol', 'store/client'],
  'store/service': ['store/protocol', 'store/client', 'store/node'],
  'store/http': ['store/protocol', 'store/client', 'store/node', 'store/operations'],
  'store/page': ['store/http', 'store/node'],
  'store/cli': ['store/'],
  'store/verify': ['store/']
}

describe('imports', () => {
  test('there are sources to look at', () => {
    for (const layer of LAYERS) expect(sources.filter(within(layer)).length).toBeGreaterThan(10)
    expect(imports.length).toBeGreaterThan(sources.length)
  })

  test('run one way: store, then ring, then membership; none of them imports tests or examples', () => {
    const forbidden: Readonly<Record<typeof LAYERS[number], readonly string[]>> = {
      membership: ['ring', 'store', 'test', 'examples'], ring: ['store', 'test', 'examples'], store: ['test', 'examples']
    }
    for (const layer of LAYERS) {
      const wrong = imports.filter(({ from, to }) => within(layer)(from) && (forbidden[layer].some(folder => within(folder)(to)) || /^coterie(\/|$)/.test(to)))
      expect(wrong).toEqual([])
    }
  })

  test('ring takes nothing but types from membership, and the hash and the checks that all layers share', () => {
    const shared = ['checks.ts', 'option-names.ts', 'xxhash.ts'].map(name => `membership/environment/${name}`)
    const values = imports.filter(({ from, to, typesOnly }) => within('ring')(from) && within('membership')(to) && !typesOnly)
    expect([...new Set(values.map(({ to }) => to))].sort()).toEqual(shared)
    expect(imports.filter(({ from, to }) => shared.includes(from) && !shared.includes(to) && to !== 'xxhash-wasm')).toEqual([])
  })

  test('no file imports itself in the end', () => {
    expect(cycles(imports.filter(({ typesOnly }) => !typesOnly))).toEqual([])
  })

  test('types do not refer to each other in a circle either, except that a simulated transport knows its network', () => {
    const folders = cycles(imports).map(circle => [...new Set(circle.map(path => dirname(path)))].sort().join())
    expect(folders).toEqual(['test/kit/world'])
  })

  test('each folder imports itself and what the table allows', () => {
    const folders = [...new Set(sources.map(path => dirname(path)))].filter(folder => LAYERS.some(layer => `${folder}/`.startsWith(`${layer}/`)))
    expect(folders.filter(folder => !LAYERS.some(layer => layer === folder)).sort()).toEqual(Object.keys(MAY_IMPORT).sort())
    const wrong = imports.filter(({ from, to }) => {
      const allowed = MAY_IMPORT[dirname(from)]
      if (allowed === undefined || !LAYERS.some(layer => within(layer)(to))) return false
      return dirname(from) !== dirname(to) && ![...allowed, ...FOR_ALL[from.split('/')[0]!]!].some(place => place === dirname(to) || place === to || (place.endsWith('/') && to.startsWith(place)))
    })
    expect(wrong.map(({ from, to }) => `${from} imports ${to}`)).toEqual([])
  })

  test('every file that is imported is there', () => {
    expect(imports.filter(({ to }) => to.includes('/') && to.endsWith('.ts') && !existsSync(join(ROOT, to)))).toEqual([])
  })
})

describe('files', () => {
  test('each begins by saying what it is', () => {
    const silent = sources.filter(path => LAYERS.some(layer => within(layer)(path)) && !/^(#!.*\n)?\/\*\*/.test(read(path)))
    expect(silent).toEqual([])
  })

  test('the files that comments name exist', () => {
    const names = new Set(paths.map(path => basename(path)))
    const comments = sources.flatMap(path => [...read(path).matchAll(/^\s*(?:\/\*\*|\*|\/\/).*$/gm)].map(([comment]) => ({ path, comment })))
    const named = comments.flatMap(({ path, comment }) => [...comment.matchAll(/[\w-][\w.-]*\.(?:ts|md)\b/g)].map(([name]) => ({ path, name })))
    expect(named.length).toBeGreaterThan(100)
    expect(named.filter(({ name }) => !names.has(name))).toEqual([])
  })

  test('exports have names: no default export, except where a tool wants one', () => {
    const isDefault = (statement: ts.Statement): boolean => ts.isExportAssignment(statement) ||
      (ts.canHaveModifiers(statement) && ts.getModifiers(statement)?.some(({ kind }) => kind === ts.SyntaxKind.DefaultKeyword) === true)
    expect([...parsed].filter(([, { statements }]) => statements.some(isDefault)).map(([path]) => path)).toEqual(['vitest.config.ts'])
  })

  test('each layer has one index, and it names what it exports', () => {
    for (const layer of LAYERS) {
      for (const statement of parsed.get(`${layer}/index.ts`)!.statements) {
        expect(ts.isExportDeclaration(statement) && statement.exportClause !== undefined && ts.isNamedExports(statement.exportClause)).toBe(true)
      }
    }
  })

  test('nothing names a place on one machine alone', () => {
    const place = new RegExp(['/wo', 'rk/(main|shared|\\.library)|/ho', 'me/\\w'].join(''))
    const texts = paths.filter(path => /\.(ts|js|json|md|sh|yml)$/.test(path) || path.startsWith('.ci/'))
    expect(texts.filter(path => place.test(read(path)))).toEqual([])
  })
})

/** The blocks of one language in a document. A block without imports continues the one before it. */
function blocks (path: string, language: string): string[] {
  const programs: string[] = []
  for (const [, code] of read(path).matchAll(new RegExp(`^\`\`\`${language}\\n([^]*?)^\`\`\``, 'gm'))) {
    if (programs.length > 0 && !/^import /m.test(code!)) programs.push(`${programs.pop()!}\n${code!}`)
    else programs.push(code!)
  }
  return programs
}

/** Compiles programs that are not on the disk as if they lay beside their documents. Returns what the compiler has to say. */
function compile (programs: ReadonlyMap<string, string>): string[] {
  const configPath = join(ROOT, 'tsconfig.json')
  const { options } = ts.parseJsonConfigFileContent(ts.readConfigFile(configPath, path => ts.sys.readFile(path)).config, ts.sys, ROOT)
  const settings: ts.CompilerOptions = { ...options, noEmit: true, incremental: false, noUnusedLocals: false, noUnusedParameters: false }
  delete settings.tsBuildInfoFile
  const host = ts.createCompilerHost(settings)
  const { fileExists, readFile, getSourceFile } = host
  host.fileExists = path => programs.has(path) || fileExists(path)
  host.readFile = path => programs.get(path) ?? readFile(path)
  host.getSourceFile = (path, version, ...rest) => {
    const text = programs.get(path)
    return text === undefined ? getSourceFile(path, version, ...rest) : ts.createSourceFile(path, text, version, true)
  }
  const program = ts.createProgram([...programs.keys()], settings, host)
  return [...programs.keys()].flatMap(path => {
    const file = program.getSourceFile(path)!
    return [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)].map(({ start = 0, messageText }) => {
      const { line } = file.getLineAndCharacterOfPosition(start)
      return `${path.slice(ROOT.length + 1)}: ${file.text.split('\n')[line]!.trim()}: ${ts.flattenDiagnosticMessageText(messageText, ' ')}`
    })
  })
}

/** What a document says outside its blocks of code. */
const prose = (path: string): string => read(path).replace(/^```[^]*?^```/gm, '')

/** The names by which links reach the headings of a document, as the usual hosts make them. */
function anchors (path: string): Set<string> {
  const headings = [...prose(path).matchAll(/^#+ (.*)$/gm)].map(([, heading]) => heading!.replace(/\[([^\]]*)\]\([^)]*\)/g, '$1'))
  return new Set(headings.map(heading => heading.trim().toLowerCase().replace(/[^\p{L}\p{N}_ -]/gu, '').replaceAll(' ', '-')))
}

interface Link { readonly from: string, readonly to: string, readonly anchor: string | undefined }

/** Links within the repository. */
const links: readonly Link[] = documents.flatMap(from => [...prose(from).matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]*))?\)/g)]
  .map(([, path, anchor]) => ({ from, to: path === '' ? from : normalize(join(dirname(from), path!)), anchor })))

/** The properties of an interface that a file declares. */
function propertiesOf (path: string, name: string): string[] {
  const declaration = parsed.get(path)!.statements.find(statement => ts.isInterfaceDeclaration(statement) && statement.name.text === name)
  return (declaration as ts.InterfaceDeclaration).members.map(member => (member.name as ts.Identifier).text)
}

/** What is told apart by code in one file: `'SOME_CODE'` at the beginning of a line. */
const codesIn = (path: string): string[] => [...read(path).matchAll(/^ {2}(?:\| )?'([A-Z_]+)'/gm)].map(([, code]) => code!)

describe('documents', () => {
  const documented = new Map(documents.flatMap(path => blocks(path, 'ts')
    .map((code, index) => [join(ROOT, dirname(path), `${basename(path, '.md').toLowerCase()}-${index}.ts`), code] as const)))

  test('the code in them compiles', () => {
    for (const folder of [...LAYERS, 'test/sim', 'store/docs', 'membership/docs']) {
      expect([...documented.keys()].some(path => dirname(path) === join(ROOT, folder))).toBe(true)
    }
    expect(compile(documented)).toEqual([])
  })

  test('code that is wrong does not', () => {
    const wrong = new Map([
      [join(ROOT, 'wrong-0.ts'), 'import { startNode } from \'coterie\'\nawait startNode({ directoy: \'a\' })'],
      [join(ROOT, 'wrong-1.ts'), 'import { nothing } from \'coterie/ring\'\nnothing()']
    ])
    expect(compile(wrong)).toHaveLength(2)
  })

  test('every layer and the tests have one', () => {
    for (const folder of [...LAYERS, 'test', 'examples']) expect(documents).toContain(`${folder}/README.md`)
  })

  test('links lead to files and headings that are there', () => {
    expect(links.length).toBeGreaterThan(100)
    const dead = links.filter(({ to, anchor }) => !existsSync(join(ROOT, to)) || (anchor !== undefined && !anchors(to).has(anchor)))
    expect(dead).toEqual([])
  })

  test('every page of a layer can be reached from its README', () => {
    for (const page of documents.filter(path => path.includes('/docs/'))) {
      expect(links.some(({ from, to }) => from === `${page.split('/')[0]}/README.md` && to === page), page).toBe(true)
    }
  })

  test('links in what is packed lead to what is packed', () => {
    const { files } = JSON.parse(read('package.json')) as { files: readonly string[] }
    const isPacked = (path: string): boolean => ['README.md', 'LICENSE', ...files].some(packed => path === packed || path.startsWith(`${packed}/`))
    expect(documents.filter(path => path.includes('/docs/') && !isPacked(path))).toEqual([])
    expect(links.filter(({ from, to }) => isPacked(from) && !isPacked(to))).toEqual([])
  })

  test('the commands of npm that they name exist', () => {
    const { scripts } = JSON.parse(read('package.json')) as { scripts: Readonly<Record<string, string>> }
    const named = documents.flatMap(path => [...read(path).matchAll(/npm run ([a-z:-]+)/g)].map(([, name]) => name!))
    expect(named.filter(name => scripts[name] === undefined)).toEqual([])
  })

  test('the files and folders that they name in code exist', () => {
    const named = documents.flatMap(path => [...prose(path).matchAll(/`((?:[\w-]+\/)+|(?:[\w-]+\/)*[\w-]+\.ts)`/g)].map(([, name]) => ({ path, name: name! })))
    expect(named.length).toBeGreaterThan(30)
    // By their whole path, or as seen from the folder that the document is about.
    const folders = (path: string): readonly string[] => ['.', path.split('/')[0]!, dirname(path)]
    expect(named.filter(({ path, name }) => !folders(path).some(folder => existsSync(join(ROOT, folder, name))))).toEqual([])
  })

  test('the pages on how a layer works name each of its folders', () => {
    for (const layer of ['membership', 'store']) {
      const page = read(`${layer}/docs/protocol.md`)
      const folders = Object.keys(MAY_IMPORT).filter(folder => folder.split('/').length === 2 && within(layer)(folder))
      expect(folders.filter(folder => !page.includes(`\`${basename(folder)}/\``))).toEqual([])
    }
  })

  test('the page on the tests names each of their folders', () => {
    const folders = readdirSync(join(ROOT, 'test'), { withFileTypes: true }).filter(entry => entry.isDirectory()).map(({ name }) => name)
    const page = read('test/README.md')
    expect(folders.filter(folder => !page.includes(`\`${folder}/`))).toEqual([])
  })

  test.each([['store/errors.ts', 'store/docs/errors.md'], ['membership/environment/errors.ts', 'membership/docs/errors.md']])(
    'every error code of %s is explained', (source, page) => {
      const codes = codesIn(source)
      expect(codes.length).toBeGreaterThan(10)
      expect(codes.filter(code => !read(page).includes(`\`${code}\``))).toEqual([])
    })

  test.each([
    ['store/node/options.ts', 'NodeOptions', 'store/docs/options.md'],
    ['store/node/parts.ts', 'NodeParts', 'store/docs/options.md'],
    ['store/node/parts.ts', 'MembershipParts', 'store/docs/options.md'],
    ['store/client/options.ts', 'CallOptions', 'store/docs/client.md'],
    ['store/client/options.ts', 'SessionOptions', 'store/docs/client.md'],
    ['store/client/watch.ts', 'WatchOptions', 'store/docs/watch.md'],
    ['membership/model/options.ts', 'MembershipOptions', 'membership/docs/options.md'],
    ['membership/model/options.ts', 'MembershipTuning', 'membership/docs/options.md'],
    ['membership/detection/phi-accrual.ts', 'PhiAccrualOptions', 'membership/docs/failure-detectors.md'],
    ['membership/transport/websocket-options.ts', 'WebSocketTransportOptions', 'membership/docs/transport.md']
  ])('every option of %s, %s, is explained', (source, name, page) => {
    const options = propertiesOf(source, name)
    expect(options.length).toBeGreaterThan(1)
    expect(options.filter(option => !read(page).includes(`\`${option}\``))).toEqual([])
  })

  test('every option of replication and every flag of coterie start is explained', () => {
    const page = read('store/docs/options.md')
    expect(Object.keys(REPLICATION_DEFAULTS).filter(option => !page.includes(`\`${option}\``))).toEqual([])
    expect(Object.keys(startCommand.options).filter(flag => !new RegExp(`\`--${flag}[\` ]`).test(page))).toEqual([])
  })
})
