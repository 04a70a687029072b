/**
 * Checks the structure of the source: which folder may import which, no import cycles, and how files begin and export.
 */
import { existsSync } from 'node:fs'
import { basename, dirname, join, normalize } from 'node:path/posix'
import ts from 'typescript'
import { afterAll, describe, expect, test } from 'vitest'
import { LAYERS, parse, paths, read, ROOT, within } from './repository.ts'

const sources = paths.filter(path => path.endsWith('.ts'))

interface Import {
  readonly from: string
  /** A file of this repository, or the name of a package. */
  readonly to: string
  /** True for a type-only import. */
  readonly typesOnly: boolean
}

const parsed = new Map(sources.map(path => [path, parse(path)]))
// Other test files share this process, and each garbage collection would visit these trees.
afterAll(() => parsed.clear())

/** Whether an import or export statement names only types. */
function isTypesOnly(statement: ts.ImportDeclaration | ts.ExportDeclaration): boolean {
  if (ts.isExportDeclaration(statement)) {
    const { exportClause } = statement
    if (statement.isTypeOnly) return true
    return (
      exportClause !== undefined &&
      ts.isNamedExports(exportClause) &&
      exportClause.elements.every(element => element.isTypeOnly)
    )
  }
  const clause = statement.importClause
  if (clause === undefined) return false
  if (clause.phaseModifier === ts.SyntaxKind.TypeKeyword) return true
  const { name, namedBindings: names } = clause
  return (
    name === undefined &&
    names !== undefined &&
    ts.isNamedImports(names) &&
    names.elements.every(element => element.isTypeOnly)
  )
}

function importsOf(path: string): Import[] {
  const imports: Import[] = []
  const add = (specifier: string, typesOnly: boolean): void => {
    imports.push({
      from: path,
      to: specifier.startsWith('.') ? normalize(join(dirname(path), specifier)) : specifier,
      typesOnly
    })
  }
  const visit = (node: ts.Node): void => {
    if ((ts.isImportDeclaration(node) || ts.isExportDeclaration(node)) && node.moduleSpecifier !== undefined) {
      add((node.moduleSpecifier as ts.StringLiteral).text, isTypesOnly(node))
    } else if (
      ts.isCallExpression(node) &&
      node.expression.kind === ts.SyntaxKind.ImportKeyword &&
      ts.isStringLiteral(node.arguments[0]!)
    ) {
      add(node.arguments[0].text, false)
    } else ts.forEachChild(node, visit)
  }
  visit(parsed.get(path)!)
  return imports
}

const imports = sources.flatMap(importsOf)

type Edge = Pick<Import, 'from' | 'to'>

/**
 * Turns an import into an edge between two parts of the innermost folder that has both files. A part is a subfolder, or
 * all the files at the top of that folder.
 */
function betweenFolders({ from, to }: Edge): Edge {
  const [source, target] = [dirname(from).split('/'), dirname(to).split('/')]
  let depth = 0
  while (depth < source.length && source[depth] === target[depth]) depth++
  const partOf = (folders: string[]): string => [...folders.slice(0, depth), folders[depth] ?? '*.ts'].join('/')
  return { from: partOf(source), to: partOf(target) }
}

/** Tarjan's algorithm: the sets of files, or of folders, that import each other, directly or not. */
function cycles(edges: readonly Edge[]): string[][] {
  const next = new Map<string, string[]>(edges.map(({ from }) => [from, []]))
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
  for (const path of next.keys()) if (!index.has(path)) visit(path)
  return found
}

/** The only files of membership that the other layers may import. */
const MEMBERSHIP_ENTRIES = [
  'index',
  'internal',
  'base/index',
  'environment/index',
  'model/index',
  'transport/index',
  'transport/client'
].map(name => `membership/${name}.ts`)

/** What every folder of a layer may import. */
const FOR_ALL: Readonly<Record<string, readonly string[]>> = {
  membership: ['membership/base', 'membership/environment'],
  ring: ['membership/'],
  store: ['membership/', 'ring', 'store/base', 'store/protocol']
}

/**
 * What each folder may import besides itself and `FOR_ALL`. An entry is a file, a folder, or, with a trailing slash, a
 * folder and all that is listed below it. A subfolder that is not listed counts as part of its parent. Files at the top
 * of a layer may import the whole layer. A new entry here is a decision about the architecture.
 */
const MAY_IMPORT: Readonly<Record<string, readonly string[]>> = {
  'membership/base': [],
  'membership/environment': [],
  'membership/model': [],
  'membership/protocol': ['membership/model'],
  'membership/transport': [],
  'membership/detection': ['membership/model', 'membership/protocol'],
  'membership/detection/stand-in': ['membership/model', 'membership/transport', 'membership/detection'],
  'membership/dissemination': ['membership/model', 'membership/protocol'],
  'membership/cut-detection': ['membership/model', 'membership/protocol', 'membership/dissemination'],
  'membership/consensus': ['membership/model', 'membership/protocol'],
  'membership/view-change': [
    'membership/model',
    'membership/protocol',
    'membership/consensus',
    'membership/cut-detection'
  ],
  'membership/restart': ['membership/model', 'membership/protocol', 'membership/consensus', 'membership/view-change'],
  'membership/bootstrap': ['membership/model', 'membership/protocol'],
  'membership/joining': ['membership/model', 'membership/protocol', 'membership/restart', 'membership/bootstrap'],
  'membership/leaving': ['membership/model', 'membership/protocol', 'membership/view-change'],
  'membership/member': [
    'membership/model',
    'membership/protocol',
    'membership/detection',
    'membership/dissemination',
    'membership/cut-detection',
    'membership/consensus',
    'membership/view-change',
    'membership/joining',
    'membership/leaving'
  ],
  'store/base': [],
  'store/protocol': [],
  'store/engines': [],
  'store/health': [],
  'store/client': ['store/health'],
  'store/server/access': [],
  'store/server/log': [],
  'store/server/meters': [],
  'store/server/liveness': ['store/server/log'],
  'store/server/plane': ['store/server/log', 'store/server/liveness'],
  'store/server/replication': ['store/server/log', 'store/server/liveness', 'store/server/plane'],
  'store/server/storage': ['store/server/log', 'store/server/replication/protocol/'],
  'store/server/peers': [
    'store/server/log',
    'store/server/liveness',
    'store/server/plane',
    'store/server/replication/protocol/'
  ],
  'store/server/commands': [
    'store/server/peers/leader-link.ts',
    'store/server/replication/leader/guards/access.ts',
    'store/server/log',
    'store/server/replication/protocol/',
    'store/server/replication/state/'
  ],
  'store/server/partitions': [
    'store/server/log',
    'store/server/liveness',
    'store/server/plane',
    'store/server/replication',
    'store/server/storage',
    'store/server/peers'
  ],
  'store/server/admin': ['store/health', 'store/server/log', 'store/server/replication', 'store/server/partitions'],
  'store/server/scrub': [
    'store/health',
    'store/server/log',
    'store/server/replication',
    'store/server/storage',
    'store/server/partitions'
  ],
  'store/server/indexes': [
    'store/server/peers/leader-link.ts',
    'store/server/replication/',
    'store/health',
    'store/server/log',
    'store/server/replication/protocol/',
    'store/server/storage',
    'store/server/partitions',
    'store/server/admin'
  ],
  'store/server/node': ['store/health', 'store/server/'],
  'store/adapters': ['store/client'],
  'store/backup': ['store/client'],
  'store/bulk': ['store/client'],
  'store/service': ['store/client', 'store/server/node'],
  'store/http': [
    'store/health',
    'store/client',
    'store/server/access',
    'store/server/admin',
    'store/server/meters',
    'store/server/node'
  ],
  'store/launch': ['store/health', 'store/client', 'store/server/', 'store/http'],
  'store/thread': ['store/health', 'store/client', 'store/server/', 'store/http', 'store/launch'],
  'store/testing': ['store/health', 'store/client', 'store/server/', 'store/http', 'store/launch'],
  'store/cli': ['store/']
}

/** The listed folder that a file belongs to, or its layer. */
function folderOf(path: string): string {
  const folder = dirname(path)
  return folder in MAY_IMPORT || !folder.includes('/') ? folder : folderOf(folder)
}

describe('imports', () => {
  test('are found in the source files', () => {
    for (const layer of LAYERS) expect(sources.filter(within(layer)).length).toBeGreaterThan(10)
    expect(imports.length).toBeGreaterThan(sources.length)
  })

  test('run one way: store, then ring, then membership; none of them imports tests or examples', () => {
    const forbidden: Readonly<Record<(typeof LAYERS)[number], readonly string[]>> = {
      membership: ['ring', 'store', 'test', 'examples'],
      ring: ['store', 'test', 'examples'],
      store: ['test', 'examples']
    }
    for (const layer of LAYERS) {
      const wrong = imports.filter(
        ({ from, to }) =>
          within(layer)(from) && (forbidden[layer].some(folder => within(folder)(to)) || /^coterie(\/|$)/.test(to))
      )
      expect(wrong).toEqual([])
    }
  })

  test('the other layers import membership only through its indexes', () => {
    const inward = imports.filter(
      ({ from, to }) => (within('ring')(from) || within('store')(from)) && within('membership')(to)
    )
    // The dashboard runs in a browser, which cannot load the rest of membership/base.
    expect(inward.filter(({ to }) => !MEMBERSHIP_ENTRIES.includes(to)).map(({ from, to }) => `${from} ${to}`)).toEqual([
      'store/health/change-words.ts membership/base/words.ts',
      'store/health/slow-words.ts membership/base/words.ts',
      'store/http/page/format.ts membership/base/words.ts'
    ])
  })

  test('ring imports only types from membership, except from membership/base', () => {
    const values = imports.filter(
      ({ from, to, typesOnly }) => within('ring')(from) && within('membership')(to) && !typesOnly
    )
    expect([...new Set(values.map(({ to }) => to))]).toEqual(['membership/base/index.ts'])
    const ofBase = imports.filter(({ from, typesOnly }) => within('membership/base')(from) && !typesOnly)
    expect(ofBase.filter(({ to }) => !within('membership/base')(to) && to !== 'xxhash-wasm')).toEqual([])
  })

  test('have no cycles, not even of types', () => {
    expect(cycles(imports)).toEqual([])
  })

  test('have no cycles between folders, at any depth', () => {
    const ofProduct = imports.filter(({ from, to }) => !within('test')(from) && parsed.has(to) && from.includes('/'))
    expect(cycles(ofProduct.map(betweenFolders))).toEqual([])
  })

  test('would show a cycle between folders, also where the files have none', () => {
    const found = (...pairs: [string, string][]): string[][] =>
      cycles(pairs.map(([from, to]) => betweenFolders({ from, to })))
    expect(found(['a/b/1.ts', 'a/c/d/2.ts'], ['a/c/3.ts', 'a/b/4.ts'])).toEqual([['a/b', 'a/c']])
    expect(found(['a/1.ts', 'a/b/2.ts'], ['a/b/3.ts', 'a/4.ts'])).toEqual([['a/*.ts', 'a/b']])
    expect(found(['a/1.ts', 'a/b/2.ts'], ['a/b/2.ts', 'a/b/3.ts'], ['a/b/3.ts', 'a/c/4.ts'])).toEqual([])
  })

  test('never lead from the client to the server, or back', () => {
    const leads = (from: string, to: string): Import[] =>
      imports.filter(edge => within(from)(edge.from) && within(to)(edge.to))
    expect([...leads('store/client', 'store/server'), ...leads('store/server', 'store/client')]).toEqual([])
    for (const side of ['store/client', 'store/server']) expect(leads(side, 'store/health')).not.toEqual([])
  })

  test('stay within each folder and what the table allows', () => {
    const folders = [...new Set(sources.map(folderOf))].filter(folder =>
      LAYERS.some(layer => `${folder}/`.startsWith(`${layer}/`))
    )
    expect(folders.filter(folder => !LAYERS.some(layer => layer === folder)).sort()).toEqual(
      Object.keys(MAY_IMPORT).sort()
    )
    const wrong = imports.filter(({ from, to }) => {
      const allowed = MAY_IMPORT[folderOf(from)]
      if (allowed === undefined || !LAYERS.some(layer => within(layer)(to))) return false
      return (
        folderOf(from) !== folderOf(to) &&
        ![...allowed, ...FOR_ALL[from.split('/')[0]!]!].some(
          place => place === folderOf(to) || place === to || (place.endsWith('/') && to.startsWith(place))
        )
      )
    })
    expect(wrong.map(({ from, to }) => `${from} imports ${to}`)).toEqual([])
  })

  test('refer to files that exist', () => {
    expect(imports.filter(({ to }) => to.includes('/') && to.endsWith('.ts') && !existsSync(join(ROOT, to)))).toEqual(
      []
    )
  })
})

describe('a running node or client needs no file of the package', () => {
  /**
   * The only files that may load code or locate the package at run time, with what they use. Each does so before its
   * work begins, and keeps the result. Everything else uses static imports, because a deploy may remove the files.
   */
  const LOADERS = {
    // The first node of a process loads its native engine, and reads the scripts of its threads.
    'membership/detection/stand-in/stand-in.ts': ['import.meta'],
    'store/server/indexes/declared/thread.ts': ['import.meta'],
    'store/engines/peer.ts': ['node:module', 'import.meta'],
    'store/server/storage/leveldb/level-storage.ts': ['node:module', 'import.meta'],
    // A node's thread loads the package and the user's plugins when it starts.
    'store/thread/node-thread.ts': ['import.meta'],
    'store/base/import-module.ts': ['import()'],
    // So does the process of an index, with the user's module.
    'store/server/indexes/module-code.ts': ['node:module'],
    'store/server/indexes/runtime.ts': ['import.meta'],
    // The CLI loads what a command needs when that command begins.
    'store/cli/main.ts': ['import()'],
    'store/cli/program.ts': ['import()'],
    'store/cli/commands/config.ts': ['import()'],
    'store/cli/commands/start.ts': ['import()'],
    'store/cli/commands/verify.ts': ['import()'],
    'store/cli/base/storage.ts': ['import()', 'import()', 'import()'],
    'store/cli/base/user-module.ts': ['import()'],
    // `coterie verify` tests installed files, and starts processes from them for as long as it runs.
    'store/testing/verify/installed-release.ts': ['import()'],
    'store/testing/verify/node-process.ts': ['import.meta', 'import.meta']
  }

  function loadsIn(path: string): string[] {
    const loads: string[] = []
    const visit = (node: ts.Node): void => {
      if (ts.isCallExpression(node) && node.expression.kind === ts.SyntaxKind.ImportKeyword) loads.push('import()')
      if (ts.isMetaProperty(node) && node.name.text === 'meta') loads.push('import.meta')
      if (ts.isStringLiteral(node) && node.text === 'node:module') loads.push(node.text)
      ts.forEachChild(node, visit)
    }
    visit(parsed.get(path)!)
    return loads
  }

  test('only the listed files load anything at run time', () => {
    const found = LAYERS.flatMap(layer => sources.filter(within(layer))).map(path => [path, loadsIn(path)] as const)
    expect(Object.fromEntries(found.filter(([, loads]) => loads.length > 0))).toEqual(LOADERS)
  })
})

describe('coterie/client', () => {
  const ENTRY = 'store/client/index.ts'
  const loads = imports.filter(({ typesOnly }) => !typesOnly)

  /** Every import that loading `entry` executes, directly or not. */
  function loadedBy(entry: string): Import[] {
    const reached = new Set([entry])
    for (const path of reached) for (const { from, to } of loads) if (from === path) reached.add(to)
    return loads.filter(({ from }) => reached.has(from))
  }

  /**
   * Packages that bundle without native code, banners or warnings. The names with `#` are explained in
   * test/build-scripts/prebundle.js.
   */
  const PACKAGES = ['#abstract-level', '#exodus-bytes', '#ws', 'msgpackr/pack', 'xxhash-wasm']
  const FOLDERS = /^(?:ring|membership\/(?:base|environment|model|transport)|store\/(?:base|client|health|protocol))\//
  const SERVER =
    /^node:(?:https?|cluster|worker_threads|child_process|module|vm)$|\/listener\.ts$|^store\/(?:launch\/|index\.ts$)/

  test('loads no server and no native code', () => {
    const wrong = loadedBy(ENTRY).filter(
      ({ to }) => SERVER.test(to) || !(to.startsWith('node:') || FOLDERS.test(to) || PACKAGES.includes(to))
    )
    // `waitFor` makes an HTTP request, with modules that `ws` loads anyway.
    const requester = 'store/client/node-report.ts'
    expect(wrong.map(({ from, to }) => `${from} imports ${to}`)).toEqual([
      `${requester} imports node:http`,
      `${requester} imports node:https`
    ])
    expect(read(requester)).not.toMatch(/server/i)
  })

  test('does not use import.meta, which CommonJS bundles lack', () => {
    const files = new Set(loadedBy(ENTRY).map(({ from }) => from))
    expect([...files].filter(path => read(path).includes('import.meta'))).toEqual([])
  })

  test('exports everything that coterie exports from the client', () => {
    const namesIn = (path: string, folder: string): string[] =>
      parsed
        .get(path)!
        .statements.filter(ts.isExportDeclaration)
        .filter(({ moduleSpecifier }) => (moduleSpecifier as ts.StringLiteral).text.startsWith(folder))
        .flatMap(({ exportClause }) => (exportClause as ts.NamedExports).elements.map(({ name }) => name.text))
    expect(namesIn(ENTRY, './').sort()).toEqual(namesIn('store/index.ts', './client/').sort())
  })

  test('coterie itself imports no database', () => {
    expect(loadedBy('store/index.ts').filter(({ to }) => /^(?:(?:classic-)?level|node:sqlite|lmdb)$/.test(to))).toEqual(
      []
    )
  })
})

describe('files', () => {
  test('each starts with a comment that says what it is', () => {
    const silent = sources.filter(
      path => LAYERS.some(layer => within(layer)(path)) && !/^(#!.*\n)?\/\*\*/.test(read(path))
    )
    expect(silent).toEqual([])
  })

  test('the files that comments name exist', () => {
    const names = new Set(paths.map(path => basename(path)))
    const comments = sources.flatMap(path =>
      [...read(path).matchAll(/^\s*(?:\/\*\*|\*|\/\/).*$/gm)].map(([comment]) => ({ path, comment }))
    )
    const named = comments.flatMap(({ path, comment }) =>
      [...comment.matchAll(/[\w-][\w.-]*\.(?:ts|md)\b/g)].map(([name]) => ({ path, name }))
    )
    expect(named.length).toBeGreaterThan(100)
    expect(named.filter(({ name }) => !names.has(name))).toEqual([])
  })

  test('have no default exports, except where a tool requires them', () => {
    const isDefault = (statement: ts.Statement): boolean =>
      ts.isExportAssignment(statement) ||
      (ts.canHaveModifiers(statement) &&
        ts.getModifiers(statement)?.some(({ kind }) => kind === ts.SyntaxKind.DefaultKeyword) === true)
    expect([...parsed].filter(([, { statements }]) => statements.some(isDefault)).map(([path]) => path)).toEqual([
      'vitest.config.ts'
    ])
  })

  test('rewrite no prototype of their own classes, so that each method shows what it does', () => {
    const ofProduct = LAYERS.flatMap(layer => sources.filter(within(layer)))
    expect(ofProduct.filter(path => /\bthis\.prototype\b/.test(read(path)))).toEqual([])
  })

  test('each layer has one index, with explicit named exports', () => {
    for (const layer of LAYERS) {
      for (const statement of parsed.get(`${layer}/index.ts`)!.statements) {
        expect(
          ts.isExportDeclaration(statement) &&
            statement.exportClause !== undefined &&
            ts.isNamedExports(statement.exportClause)
        ).toBe(true)
      }
    }
  })

  test('contain no unresolved merge conflicts', () => {
    const texts = paths.filter(path => /\.(?:[cm]?[jt]s|md|json|ya?ml|sh|css|html)$/.test(path))
    expect(texts.filter(path => /^[<>]{7} /m.test(read(path)))).toEqual([])
  })

  test('contain no machine-specific paths', () => {
    const place = new RegExp(['/wo', 'rk/(main|shared|\\.library)|/ho', 'me/\\w'].join(''))
    const texts = paths.filter(path => /\.(ts|js|json|md|sh|yml)$/.test(path) || path.startsWith('.ci/'))
    expect(texts.filter(path => place.test(read(path)))).toEqual([])
  })
})
