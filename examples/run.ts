/** Runs an example by name: `npm run example -- NAME`. Without a name, lists the examples. */
const EXAMPLES: Readonly<Record<string, () => Promise<unknown>>> = {
  accounts: () => import('./accounts/main.ts'),
  'alternate-storage': () => import('./alternate-storage.ts'),
  counters: () => import('./counters/main.ts'),
  embedded: () => import('./embedded/main.ts'),
  'http-service': () => import('./http-service.ts'),
  'hundred-nodes': () => import('./hundred-nodes/main.ts'),
  jobs: () => import('./jobs/main.ts'),
  'membership-only': () => import('./membership-only.ts'),
  nginx: () => import('./nginx/main.ts'),
  'observe-rebalance': () => import('./observe-rebalance.ts'),
  search: () => import('./search/main.ts'),
  shop: () => import('./shop/main.ts'),
  'storage-engines': () => import('./storage-engines.ts'),
  tracing: () => import('./tracing/main.ts')
}

const name = process.argv[2]
const example = name === undefined ? undefined : EXAMPLES[name]
if (example === undefined) {
  console.error(
    `${name === undefined ? 'Which example?' : `Unknown example '${name}'.`} Available: ${Object.keys(EXAMPLES).join(', ')}`
  )
  process.exitCode = 2
} else {
  // Remove the name, so that the example sees only its own options.
  process.argv.splice(2, 1)
  await example()
}
