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

const layer = (forbidden, message) => ['error', { patterns: [{ group: forbidden, message }] }]

export default tseslint.config(
  { ignores: ['dist/', 'node_modules/', 'coverage/'] },
  ...tseslint.configs.recommended,
  {
    files: ['**/*.ts'],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: {
      '@typescript-eslint/no-floating-promises': 'error',
      '@typescript-eslint/no-misused-promises': ['error', { checksVoidReturn: { arguments: false } }],
      '@typescript-eslint/switch-exhaustiveness-check': ['error', { considerDefaultExhaustiveForUnions: true }],
      '@typescript-eslint/no-unused-vars': ['error', { argsIgnorePattern: '^_', varsIgnorePattern: '^_' }],
      '@typescript-eslint/consistent-type-imports': ['error', { fixStyle: 'inline-type-imports' }],
      // A type-only import must leave no runtime import behind, or ring would load membership.
      '@typescript-eslint/no-import-type-side-effects': 'error',
      '@typescript-eslint/no-empty-object-type': 'off',
      'no-duplicate-case': 'error',
      'no-restricted-exports': ['error', { restrictDefaultExports: { direct: true, named: true } }]
    }
  },
  // Cores are pure: clocks, randomness and timers come from the Environment (see membership/docs/protocol.md).
  {
    files: ['membership/**/*.ts', 'ring/**/*.ts', 'store/**/*.ts', 'test/sim/**/*.ts'],
    // The page runs in a browser and is never simulated.
    ignores: ['membership/environment/system.ts', 'store/{adapters,cli}/**', 'store/http/page/**'],
    rules: { 'no-restricted-syntax': ['error', ...nondeterminism] }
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
