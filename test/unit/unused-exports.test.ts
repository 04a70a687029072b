/** Finds exports that no other file imports. The compiler reports unused declarations only if they are not exported. */
import { dirname, join } from 'node:path/posix'
import ts from 'typescript'
import { expect, test } from 'vitest'
import { LAYERS, parse, paths, read, within } from './repository.ts'

/** The source files of the package's entry points. exports.test.ts checks their names. */
const ENTRY_POINTS = [...read('package.json').matchAll(/"types": "\.\/dist\/(.+)\.d\.ts"/g)].map(
  ([, path]) => `${path!}.ts`
)

/** Nodes load this module by its path, as they load a user's index. */
const LOADED_BY_PATH = 'store/testing/verify/index-program.ts'

function descendants(root: ts.Node): ts.Node[] {
  const nodes = [root]
  for (const node of nodes) ts.forEachChild(node, child => void nodes.push(child))
  return nodes
}

const wordsIn = (root: ts.Node): string[] => descendants(root).flatMap(node => (ts.isIdentifier(node) ? node.text : []))

const isExported = (statement: ts.Statement): boolean =>
  ts.canHaveModifiers(statement) &&
  ts.getModifiers(statement)?.some(({ kind }) => kind === ts.SyntaxKind.ExportKeyword) === true

const isType = (statement: ts.Statement): boolean =>
  ts.isInterfaceDeclaration(statement) || ts.isTypeAliasDeclaration(statement)

const boundBy = (name: ts.BindingName): string[] =>
  ts.isIdentifier(name)
    ? [name.text]
    : name.elements.flatMap(part => (ts.isBindingElement(part) ? boundBy(part.name) : []))

function namesOf(statement: ts.Statement): string[] {
  if (ts.isVariableStatement(statement))
    return statement.declarationList.declarations.flatMap(({ name }) => boundBy(name))
  if (!ts.isExportDeclaration(statement)) return wordsIn((statement as ts.DeclarationStatement).name!)
  const clause = statement.exportClause!
  return ts.isNamedExports(clause) ? clause.elements.map(({ name }) => name.text) : [clause.name.text]
}

/** The names in a declaration, apart from those in the bodies of functions. */
function signatureOf(node: ts.Node): string[] {
  if (ts.isIdentifier(node)) return [node.text]
  const names: string[] = []
  if (!ts.isBlock(node)) ts.forEachChild(node, child => void names.push(...signatureOf(child)))
  return names
}

/** The names that a file exports, apart from the types that its other exports mention. */
function exportsOf({ statements }: ts.SourceFile): string[] {
  const exported = statements.filter(statement => isExported(statement) || ts.isExportDeclaration(statement))
  const mentioned = new Set(
    exported.filter(isExported).flatMap(statement => {
      const own = namesOf(statement)
      return signatureOf(statement).filter(name => !own.includes(name))
    })
  )
  return exported.flatMap(statement => namesOf(statement).filter(name => !(isType(statement) && mentioned.has(name))))
}

/** What a file imports, as `path name`. Of a whole module, it uses the names that it mentions. */
function importsOf(file: ts.SourceFile, all: readonly ts.SourceFile[]): string[] {
  const from = (specifier: ts.Node, names: readonly string[]): string[] =>
    ts.isStringLiteral(specifier) ? names.map(name => `${join(dirname(file.fileName), specifier.text)} ${name}`) : []
  const nodes = file.text.includes('import(') ? descendants(file) : file.statements
  return nodes.flatMap(node => {
    if (ts.isCallExpression(node) && node.expression.kind === ts.SyntaxKind.ImportKeyword)
      return from(node.arguments[0]!, wordsIn(file))
    if (ts.isImportTypeNode(node) && ts.isLiteralTypeNode(node.argument))
      return from(node.argument.literal, wordsIn(file))
    if (!(ts.isImportDeclaration(node) || ts.isExportDeclaration(node)) || node.moduleSpecifier === undefined) return []
    const clause = ts.isImportDeclaration(node) ? node.importClause?.namedBindings : node.exportClause
    if (clause === undefined) return []
    if (ts.isNamespaceImport(clause)) return from(node.moduleSpecifier, wordsIn(file))
    if (ts.isNamespaceExport(clause)) {
      const member = new RegExp(`(?<=\\b${clause.name.text}\\s*\\.)\\w+`, 'g')
      const members = all.flatMap(({ text }) => text.match(member) ?? [])
      return from(node.moduleSpecifier, members)
    }
    const names = clause.elements.map(({ propertyName, name }) => (propertyName ?? name).text)
    return from(node.moduleSpecifier, names)
  })
}

function unusedExports(files: readonly ts.SourceFile[]): string[] {
  const imported = new Set(files.flatMap(file => importsOf(file, files)))
  return files
    .filter(({ fileName }) => LAYERS.some(layer => within(layer)(fileName)))
    .filter(({ fileName }) => ![...ENTRY_POINTS, LOADED_BY_PATH].includes(fileName) && !fileName.endsWith('.d.ts'))
    .flatMap(file => [...new Set(exportsOf(file))].map(name => `${file.fileName} ${name}`))
    .filter(name => !imported.has(name))
}

test('every export is imported by another file', () => {
  const sources = paths.filter(path => path.endsWith('.ts')).map(parse)
  expect(unusedExports(sources), 'remove the keyword `export`, or delete the code').toEqual([])
})

test('unused values, types and re-exports are found, but not a type in the signature of an export', () => {
  const texts = {
    'ring/a.ts': `export type Needed = 1; export type Local = 2; export const lone = 3, { key: passed } = {}
      export function used(a: Needed) { const b: Local = lone }`,
    'ring/b.ts': `export { passed, used as renamed } from './a.ts'; export const lazy = 1, never = 2`,
    'test/c.ts': `import { renamed } from '../ring/b.ts'; const { lazy } = await import('../ring/b.ts')`
  }
  const files = Object.entries(texts).map(([path, text]) => ts.createSourceFile(path, text, ts.ScriptTarget.ESNext))
  expect(unusedExports(files)).toEqual(['ring/a.ts Local', 'ring/a.ts lone', 'ring/b.ts passed', 'ring/b.ts never'])
})
