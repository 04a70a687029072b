/** Checks the manual against the code: its samples, links, file names, error codes, options and flags. */
import { existsSync, readdirSync } from 'node:fs'
import { basename, dirname, join, normalize } from 'node:path/posix'
import ts from 'typescript'
import { afterAll, describe, expect, test } from 'vitest'
import { startCommand } from '../../store/cli/commands/start.ts'
import { LAYERS, parse, paths, read, ROOT, within } from '../unit/repository.ts'
import { blocksOf, pages, samplesOf } from './markdown.ts'

/** The sources and libraries that samples import, which every compilation shares. */
const imported = new Map<string, ts.SourceFile | undefined>()
afterAll(() => imported.clear())

/** Compiles in-memory programs as if they were files next to their pages, and returns the diagnostics. */
function compile(programs: ReadonlyMap<string, string>): string[] {
  const configPath = join(ROOT, 'tsconfig.json')
  const { options } = ts.parseJsonConfigFileContent(
    ts.readConfigFile(configPath, path => ts.sys.readFile(path)).config,
    ts.sys,
    ROOT
  )
  const settings: ts.CompilerOptions = {
    ...options,
    noEmit: true,
    incremental: false,
    noUnusedLocals: false,
    noUnusedParameters: false
  }
  delete settings.tsBuildInfoFile
  const host = ts.createCompilerHost(settings)
  const { fileExists, readFile, getSourceFile } = host
  host.fileExists = path => programs.has(path) || fileExists(path)
  host.readFile = path => programs.get(path) ?? readFile(path)
  host.getSourceFile = (path, version, ...rest) => {
    const text = programs.get(path)
    if (text !== undefined) return ts.createSourceFile(path, text, version, true)
    if (!imported.has(path)) imported.set(path, getSourceFile(path, version, ...rest))
    return imported.get(path)
  }
  const program = ts.createProgram([...programs.keys()], settings, host)
  return [...programs.keys()].flatMap(path => {
    const file = program.getSourceFile(path)!
    return [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)].map(
      ({ start = 0, messageText }) => {
        const { line } = file.getLineAndCharacterOfPosition(start)
        return `${path.slice(ROOT.length + 1)}: ${file.text.split('\n')[line]!.trim()}: ${ts.flattenDiagnosticMessageText(messageText, ' ')}`
      }
    )
  })
}

/** The text of a page outside its code blocks. */
const prose = (path: string): string => read(path).replace(/^```[^]*?^```/gm, '')

/** The anchors of a page's headings, as GitHub derives them. */
function anchors(path: string): Set<string> {
  const headings = [...prose(path).matchAll(/^#+ (.*)$/gm)].map(([, heading]) =>
    heading!.replace(/\[([^\]]*)\]\([^)]*\)/g, '$1')
  )
  return new Set(
    headings.map(heading =>
      heading
        .trim()
        .toLowerCase()
        .replace(/[^\p{L}\p{N}_ -]/gu, '')
        .replaceAll(' ', '-')
    )
  )
}

interface Link {
  readonly from: string
  readonly to: string
  readonly anchor: string | undefined
}

/** Links within the repository. */
const links: readonly Link[] = pages.flatMap(from =>
  [...prose(from).matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]*))?\)/g)].map(([, path, anchor]) => ({
    from,
    to: path === '' ? from : normalize(join(dirname(from), path!)),
    anchor
  }))
)

/** True if a pattern of `files` in package.json matches the path or one of its folders. */
function matches(pattern: string, path: string): boolean {
  const source = pattern.replace(/\*\*\/|\W/g, token =>
    token === '**/' ? '(?:.*/)?' : token === '*' ? '[^/]*' : `\\${token}`
  )
  return new RegExp(`^${source}(?:/|$)`).test(path)
}

/** True if npm packs the path. The last pattern that matches decides, and one that starts with `!` excludes. */
function isPackedBy(files: readonly string[], path: string): boolean {
  const last = [...files, 'README.md', 'LICENSE'].findLast(pattern => matches(pattern.replace(/^!/, ''), path))
  return last !== undefined && !last.startsWith('!')
}

/** The properties of an interface that a file declares. */
function propertiesOf(path: string, name: string): string[] {
  const declaration = parse(path).statements.find(
    statement => ts.isInterfaceDeclaration(statement) && statement.name.text === name
  )
  // A symbol that the package does not export is no option for users.
  return (declaration as ts.InterfaceDeclaration).members
    .filter(member => !ts.isComputedPropertyName(member.name!))
    .map(member => (member.name as ts.Identifier).text)
}

/** The error codes that a file lists, one `'SOME_CODE'` per line. */
const codesIn = (path: string): string[] =>
  [...read(path).matchAll(/^ {2}(?:\| )?'([A-Z_]+)'/gm)].map(([, code]) => code!)

describe('the manual', () => {
  const documented = new Map(
    pages
      .flatMap(page => samplesOf(page))
      .filter(({ language }) => language === 'ts')
      .map(({ page, line, code }) => [join(ROOT, page.replace(/\.md$/, `-${line}.ts`)), code] as const)
  )

  test('has TypeScript samples that compile', () => {
    for (const folder of ['.', 'membership', 'ring', 'test/sim', 'store/docs/guides', 'membership/docs']) {
      expect([...documented.keys()].some(path => dirname(path) === join(ROOT, folder))).toBe(true)
    }
    expect(compile(documented)).toEqual([])
  })

  test('would not pass with a wrong sample', () => {
    const wrong = new Map([
      [join(ROOT, 'wrong-0.ts'), "import { startNode } from 'coterie'\nawait startNode({ directoy: 'a' })"],
      [join(ROOT, 'wrong-1.ts'), "import { nothing } from 'coterie/ring'\nnothing()"]
    ])
    expect(compile(wrong)).toHaveLength(2)
  })

  test('has a README for every layer, the tests and the examples', () => {
    for (const folder of [...LAYERS, 'test', 'examples']) expect(pages).toContain(`${folder}/README.md`)
  })

  test('links only to files and headings that exist', () => {
    expect(links.length).toBeGreaterThan(100)
    const dead = links.filter(
      ({ to, anchor }) => !existsSync(join(ROOT, to)) || (anchor !== undefined && !anchors(to).has(anchor))
    )
    expect(dead).toEqual([])
  })

  test('lists every page of a layer in the README of the layer', () => {
    for (const page of pages.filter(path => path.includes('/docs/'))) {
      expect(
        links.some(({ from, to }) => from === `${page.split('/')[0]}/README.md` && to === page),
        page
      ).toBe(true)
    }
  })

  test('has no links or images in packed pages that lead to files that are not packed', () => {
    const { files } = JSON.parse(read('package.json')) as { files: readonly string[] }
    const isPacked = (path: string): boolean => isPackedBy(files, path)
    expect(pages.filter(path => path.includes('/docs/') && !isPacked(path))).toEqual([])
    expect(links.filter(({ from, to }) => isPacked(from) && !isPacked(to))).toEqual([])
  })

  test('would not pass with a file that a `!` pattern excludes', () => {
    const files = ['docs', '!docs/page.png', '!docs/**/*.map', '!docs/drafts']
    const packed = ['README.md', 'docs/a.md', 'docs/a/page.png', 'docs/page-png']
    const excluded = ['docs/page.png', 'docs/a.map', 'docs/a/b/c.map', 'docs/drafts/a.md', 'docs2/a.md']
    expect([...packed, ...excluded].filter(path => isPackedBy(files, path))).toEqual(packed)
  })

  // `COTERIE_EXPECT=3` from an earlier page would make `coterie start --dev` wait for two more nodes.
  test("leaves no COTERIE_ variable exported in the reader's shell", () => {
    const left = pages.flatMap(page => {
      const exported = new Set<string>()
      const shell = blocksOf(read(page)).filter(({ language }) => ['sh', 'bash', 'shell'].includes(language))
      for (const [, command, rest] of shell.flatMap(({ code }) => [...code.matchAll(/\b(export|unset) ([^;\n]*)/g)])) {
        if (command === 'unset') for (const name of rest!.split(' ')) exported.delete(name)
        else for (const [name] of rest!.matchAll(/\bCOTERIE_\w+/g)) exported.add(name)
      }
      return [...exported].map(name => `${page}: ${name}`)
    })
    expect(left).toEqual([])
  })

  test('names only npm scripts that exist', () => {
    const { scripts } = JSON.parse(read('package.json')) as { scripts: Readonly<Record<string, string>> }
    const named = pages.flatMap(path => [...read(path).matchAll(/npm run ([a-z:-]+)/g)].map(([, name]) => name!))
    expect(named.filter(name => scripts[name] === undefined)).toEqual([])
  })

  test('names only files and folders that exist', () => {
    // File names in the API reference come from source comments, and are relative to their sources.
    const written = pages.filter(path => !within('store/docs/reference/api')(path))
    const named = written.flatMap(path =>
      [...prose(path).matchAll(/`((?:[\w-]+\/)+|(?:[\w-]+\/)*[\w-]+\.ts)`/g)].map(([, name]) => ({ path, name: name! }))
    )
    expect(named.length).toBeGreaterThan(30)
    // By their whole path, or as seen from the folder that the page describes.
    const folders = (path: string): readonly string[] => ['.', path.split('/')[0]!, dirname(path)]
    expect(
      named.filter(({ path, name }) => !folders(path).some(folder => existsSync(join(ROOT, folder, name))))
    ).toEqual([])
  })

  test('describes every folder of membership and the store', () => {
    const overviews = { membership: 'membership/docs/protocol.md', store: 'store/docs/internals/overview.md' }
    for (const [layer, overview] of Object.entries(overviews)) {
      const page = read(overview)
      const folders = [...new Set(paths.filter(path => path.endsWith('.ts')).map(path => dirname(path)))].filter(
        folder => folder.split('/').length === 2 && within(layer)(folder)
      )
      expect(folders.filter(folder => !page.includes(`\`${basename(folder)}/\``))).toEqual([])
    }
  })

  test('describes every folder of the client and of the server', () => {
    const page = read('store/docs/internals/overview.md')
    const folders = new Set(paths.flatMap(path => /^store\/((?:client|server)\/[\w-]+\/)/.exec(path)?.[1] ?? []))
    expect(folders.size).toBeGreaterThan(20)
    expect([...folders].filter(folder => !page.includes(`\`${folder}\``))).toEqual([])
  })

  test('lists the commit of every release', () => {
    const { version } = JSON.parse(read('package.json')) as { version: string }
    const versions = (path: string, pattern: RegExp): string[] =>
      [...read(path).matchAll(pattern)].map(([, release]) => release!)
    const released = versions('CHANGELOG.md', /^## \[([\d.]+)\]/gm)
    const listed = versions('store/docs/operations/upgrade.md', /^\| ([\d.]+) \| `[\da-f]{40}` \|$/gm)
    // The commit of a release cannot contain its own hash.
    expect(listed).toEqual(released.filter(release => release !== version || listed.includes(version)))
  })

  test('describes every folder of the tests', () => {
    const folders = readdirSync(join(ROOT, 'test'), { withFileTypes: true })
      .filter(entry => entry.isDirectory())
      .map(({ name }) => name)
    const page = read('test/README.md')
    expect(folders.filter(folder => !page.includes(`\`${folder}/`))).toEqual([])
  })

  test.each([
    ['store/base/errors.ts', 'store/docs/reference/errors.md'],
    ['membership/base/errors.ts', 'store/docs/reference/errors.md'],
    ['ring/errors.ts', 'ring/README.md']
  ])('documents every error code of %s', (source, page) => {
    const codes = codesIn(source)
    expect(codes.length).toBeGreaterThan(5)
    expect(codes.filter(code => !read(page).includes(`\`${code}\``))).toEqual([])
  })

  test.each([
    ['store/server/node/setup/plugins.ts', 'NodePlugins', 'store/docs/guides/storage-engines.md'],
    ['store/server/node/setup/plugins.ts', 'MembershipPlugins', 'store/docs/guides/storage-engines.md'],
    ['store/client/base/options.ts', 'CallOptions', 'store/docs/guides/reading-and-writing.md'],
    ['store/client/watch/events.ts', 'WatchOptions', 'store/docs/guides/watches.md']
  ])('documents every option in %s: %s', (source, name, page) => {
    const options = propertiesOf(source, name)
    expect(options.length).toBeGreaterThan(1)
    expect(options.filter(option => !read(page).includes(`\`${option}\``))).toEqual([])
  })

  test('documents every flag of coterie start', () => {
    const flags = read('store/docs/reference/cli-commands.md')
    expect(Object.keys(startCommand.options).filter(flag => !new RegExp(`\`--${flag}[\` ]`).test(flags))).toEqual([])
  })
})
