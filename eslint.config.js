import tseslint from 'typescript-eslint'

// The linter is the style guide: each ban names its replacement.
const nondeterminism = [
  {
    selector: "MemberExpression[object.name='Date'][property.name='now']",
    message: 'Take the time as an argument, or use Clock.now().'
  },
  {
    selector: "NewExpression[callee.name='Date'][arguments.length=0]",
    message: 'Take the time as an argument, or use Clock.wallNow().'
  },
  {
    selector: "MemberExpression[object.name='performance'][property.name='now']",
    message: 'Take the time as an argument, or use Clock.now().'
  },
  { selector: "MemberExpression[object.name='Math'][property.name='random']", message: 'Use Random.' },
  {
    selector: 'CallExpression[callee.name=/^(setTimeout|setInterval|setImmediate)$/]',
    message: 'Use Clock.setTimer().'
  },
  { selector: "Identifier[name='randomUUID']", message: 'Use Random.id().' },
  { selector: "Identifier[name='randomBytes']", message: 'Use Random.id() or Random.next().' }
]

const NAME = '/^#?(message|reason|detail|stderr)$/'
const isText = path =>
  `:matches(${['', '.expression'].flatMap(chain => [`[${path}${chain}.name=${NAME}]`, `[${path}${chain}.property.name=${NAME}]`])})`
const isWording = path =>
  `:matches([${path}.value=/\\s/], [${path}.type='TemplateLiteral'], [${path}.name=/^[A-Z_]+$/], [${path}.property.name=/^[A-Z_]+$/])`
const SEARCH = 'CallExpression[callee.property.name=/^(includes|startsWith|endsWith|indexOf|match|search|test|exec)$/]'

// Two texts may be compared with each other, to drop a repeated log line or a finding that a health's summary quotes.
// That depends on no wording.
const wording = [
  `${SEARCH}${isText('callee.object')}`,
  `${SEARCH}${isText('arguments.0')}:not([callee.object.name='summary'])`,
  `BinaryExpression[operator=/^[!=]==$/]${isText('left')}${isWording('right')}`,
  `SwitchStatement${isText('discriminant')} > SwitchCase${isWording('test')}`
].map(selector => ({
  selector,
  message:
    "Do not branch on the text of a message. Use a code, a field or a class, or parseRefusal() for a node's reason."
}))

// These files classify text that other programs produce without a code.
const textBoundaries = [
  'membership/base/refusal-phrases.ts', // Nodes of released versions
  'membership/base/text-formats.ts', // JSON.parse
  'membership/transport/websocket/dial-failure.ts', // OpenSSL
  'store/cli/base/command.ts', // Node.js, which starts some messages with their code
  'store/cli/base/user-module.ts', // Node.js's module loader
  'store/client/base/level-errors.ts', // abstract-level
  'store/engines/peer.ts', // require
  'store/server/storage/base/disk-errors.ts' // LevelDB and RocksDB
]

// Yarn's Plug'n'Play replaces the file handles of node:fs/promises. Most of these methods throw there. Its `writev`
// writes each buffer separately and continues after a short write, and its `readableWebStream` is missing.
const HANDLE_REPLACEMENTS = new Map([
  ['sync', 'syncFile() of store/base/files.ts'],
  ['datasync', 'syncFileData() of store/base/files.ts'],
  ['readv', 'fs.readv(handle.fd)'],
  ['writev', 'fs.writev(handle.fd)'],
  ['utimes', 'fs.futimes(handle.fd)'],
  ['readableWebStream', 'fs.createReadStream()']
])
const portableFileHandles = {
  create: context => ({
    MemberExpression({ object, property }) {
      const replacement = HANDLE_REPLACEMENTS.get(property.name)
      if (replacement === undefined) return
      const type = context.sourceCode.parserServices.getTypeAtLocation(object).getNonNullableType()
      if (type.symbol?.name !== 'FileHandle') return
      context.report({ node: property, message: `This method does not work under Yarn. Use ${replacement}.` })
    }
  })
}

// The page runs in a browser and is never simulated.
const shells = ['membership/environment/system.ts', 'store/{adapters,cli}/**', 'store/http/page/**']
const sources = ['membership/**/*.ts', 'ring/**/*.ts', 'store/**/*.ts']

const layer = (forbidden, message) => ['error', { patterns: [{ group: forbidden, message }] }]

export default tseslint.config(
  { ignores: ['dist/', 'node_modules/', 'coverage/'] },
  ...tseslint.configs.recommended,
  {
    files: ['**/*.ts'],
    // With `project`, a run builds each program once. `projectService` would update it for every file.
    languageOptions: {
      parserOptions: {
        project: ['tsconfig.json', 'store/http/page/tsconfig.json'],
        tsconfigRootDir: import.meta.dirname
      }
    },
    rules: {
      '@typescript-eslint/no-floating-promises': 'error',
      '@typescript-eslint/no-misused-promises': ['error', { checksVoidReturn: { arguments: false } }],
      '@typescript-eslint/switch-exhaustiveness-check': ['error', { considerDefaultExhaustiveForUnions: true }],
      '@typescript-eslint/no-unused-vars': ['error', { argsIgnorePattern: '^_', varsIgnorePattern: '^_' }],
      '@typescript-eslint/no-unused-expressions': ['error', { allowTaggedTemplates: true }],
      '@typescript-eslint/consistent-type-imports': ['error', { fixStyle: 'inline-type-imports' }],
      // A type-only import must leave no runtime import behind, or ring would load membership.
      '@typescript-eslint/no-import-type-side-effects': 'error',
      '@typescript-eslint/no-empty-object-type': 'off',
      'no-duplicate-case': 'error',
      'no-restricted-exports': ['error', { restrictDefaultExports: { direct: true, named: true } }]
    }
  },
  {
    files: [...sources, 'examples/**/*.ts'],
    ignores: textBoundaries,
    rules: { 'no-restricted-syntax': ['error', ...wording] }
  },
  {
    files: [...sources, 'examples/**/*.ts'],
    plugins: { coterie: { rules: { 'portable-file-handles': portableFileHandles } } },
    rules: { 'coterie/portable-file-handles': 'error' }
  },
  // Cores are pure: clocks, randomness and timers come from the Environment (see membership/docs/protocol.md).
  {
    files: [...sources, 'test/sim/**/*.ts'],
    ignores: shells,
    rules: { 'no-restricted-syntax': ['error', ...nondeterminism] }
  },
  // A later entry replaces the options of a rule, so files with both bans need an entry of their own.
  {
    files: sources,
    ignores: [...shells, ...textBoundaries],
    rules: { 'no-restricted-syntax': ['error', ...nondeterminism, ...wording] }
  },
  // Imports run one way: store -> ring -> membership. From membership, ring imports only types and membership/base.
  {
    files: ['membership/**/*.ts'],
    rules: {
      'no-restricted-imports': layer(
        ['**/ring/**', '**/store/**', '**/test/**', '**/examples/**', 'coterie', 'coterie/*'],
        'membership imports no other layer.'
      )
    }
  },
  {
    files: ['ring/**/*.ts'],
    rules: {
      'no-restricted-imports': 'off',
      '@typescript-eslint/no-restricted-imports': [
        'error',
        {
          patterns: [
            {
              group: ['**/store/**', '**/test/**', '**/examples/**', 'coterie', 'coterie/*'],
              message: 'ring imports neither store nor tests.'
            },
            {
              regex: '/membership/(?!base/index\\.)',
              allowTypeImports: true,
              message: 'ring uses only the types of membership, and membership/base.'
            }
          ]
        }
      ]
    }
  },
  {
    files: ['store/**/*.ts'],
    rules: {
      'no-restricted-imports': layer(
        ['**/test/**', '**/examples/**', 'coterie', 'coterie/*'],
        'store imports neither tests nor examples.'
      )
    }
  },
  // Node.js's test runner awaits its tests itself.
  {
    files: ['test/package/plugins/*.ts'],
    rules: {
      '@typescript-eslint/no-floating-promises': [
        'error',
        { allowForKnownSafeCalls: [{ from: 'package', name: 'test', package: 'node:test' }] }
      ]
    }
  },
  { files: ['vitest.config.ts'], rules: { 'no-restricted-exports': 'off' } },
  { files: ['**/*.cjs'], rules: { '@typescript-eslint/no-require-imports': 'off' } },
  { files: ['*.js', 'vitest.config.ts'], extends: [tseslint.configs.disableTypeChecked] }
)
