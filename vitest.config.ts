import { globSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { defaultExclude, defineConfig } from 'vitest/config'
import { BaseSequencer, type TestSpecification } from 'vitest/node'
import { BUILT, builtCode } from './test/built-code.ts'
import { EXTENDED_FILES, LONG_FILES } from './test/long-files.ts'

const path = (relative: string): string => fileURLToPath(new URL(relative, import.meta.url))

/**
 * Simulated clusters allocate quickly and keep little, so a larger heap saves garbage collections. Most code is hot for
 * only one test, so the optimizing compiler would often cost more than it saves.
 */
const V8_FLAGS = [
  '--max-semi-space-size=64',
  '--heap-growing-percent=300',
  '--no-flush-bytecode',
  '--invocation-count-for-turbofan=30000'
]

/** Extra certificates slow the start of every process, and only the extended tests download anything. */
const FAST_START = { NODE_EXTRA_CA_CERTS: '', NODE_COMPILE_CACHE: path('./node_modules/.cache/node') }

/** Files that start processes and mostly wait for them. */
const WAITING = /\/test\/(?:process\/|examples\/|bad-input\/)/

/** Begins with the files that wait, so that the others use the time, and none of them is left alone at the end. */
class WaitingFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    return [
      ...sorted.filter(({ moduleId }) => WAITING.test(moduleId)),
      ...sorted.filter(({ moduleId }) => !WAITING.test(moduleId))
    ]
  }
}

/** The files from which CI omits some tests. */
const partlyExtended = (): string[] =>
  globSync('test/**/*.test.ts')
    .filter(file => readFileSync(file, 'utf8').includes("/extended.ts'"))
    .map(file => file.replaceAll('\\', '/'))

// The modes `short`, `long` and `extended` divide the tests between them. They run the built code, and so does `built`,
// for any file.
export default defineConfig(({ mode }) => ({
  plugins: ['built', 'short', 'long', 'extended'].includes(mode) ? [builtCode()] : [],
  resolve: {
    alias: [
      { find: /^coterie\/membership$/, replacement: path('./membership/index.ts') },
      { find: /^coterie\/client$/, replacement: path('./store/client/index.ts') },
      { find: /^coterie\/ring$/, replacement: path('./ring/index.ts') },
      { find: /^coterie\/engines\/(\w+)$/, replacement: path('./store/engines/$1.ts') },
      { find: /^coterie\/testing$/, replacement: path('./store/testing/index.ts') },
      { find: /^coterie(\/store)?$/, replacement: path('./store/index.ts') }
    ]
  },
  test: {
    include: { long: LONG_FILES, extended: [...EXTENDED_FILES, ...partlyExtended()] }[mode] ?? ['test/**/*.test.ts'],
    exclude: [...defaultExclude, ...({ short: [...LONG_FILES, ...EXTENDED_FILES], long: EXTENDED_FILES }[mode] ?? [])],
    setupFiles: [
      ...(process.env['CPU_TIMES'] ? ['test/cpu-time.ts'] : []),
      ...(process.env['MARKS_FILE'] ? ['test/sim/marks-file.ts'] : []),
      ...(process.env['MUTANTS'] ? ['test/sim/mutants/no-shrinking.ts'] : [])
    ],
    env: mode === 'short' || mode === 'long' ? { ...FAST_START, OMIT_EXTENDED: '1' } : {},
    server: { deps: { external: [BUILT] } },
    // These end what hangs and prove nothing: no test is to meet them on a machine that is slow, or busy with other
    // things as well. They are longer than any wait inside of a test (WAIT_TIMEOUT_MS), which can say what it waited
    // for.
    testTimeout: 300_000,
    hookTimeout: 300_000,
    expect: { poll: { timeout: 120_000 } },
    // One more than the cores of the machines it is meant for: some files wait for processes of their own. Benchmarks
    // fill the cores and use the default deadlines, so they run one at a time.
    maxWorkers: mode === 'extended' ? 1 : 3,
    // Reloading the modules takes as long as many test files do, so only the extended run, with its benchmarks,
    // isolates them.
    isolate: mode === 'extended',
    execArgv: ['built', 'short', 'long'].includes(mode) ? V8_FLAGS : [],
    // Without isolation, a spy on a prototype would outlive its file.
    restoreMocks: true,
    sequence: { sequencer: WaitingFirst }
  }
}))
