/**
 * How often a test repeats a random run.
 *
 * `TEST_SEED=17 npx vitest run PATH` replays one seed. `SEEDS_SCALE=30 npx vitest run PATH --testTimeout 3600000`
 * multiplies all repetitions, to search further. CI runs a fraction of the long simulations' seeds in the same way.
 */
const replayed = process.env['TEST_SEED']

const SCALE = Number(process.env['SEEDS_SCALE'] ?? 1)
if (!(SCALE > 0)) throw new RangeError('SEEDS_SCALE must be a positive number')

/** Multiplies a number of repetitions by `SEEDS_SCALE`. */
export const scaled = (count: number): number => Math.ceil(count * SCALE)

/** Returns `count` consecutive seeds, or only the seed that is being replayed. */
export const seedsToRun = (count: number, first = 1): number[] =>
  replayed === undefined ? Array.from({ length: scaled(count) }, (_, index) => first + index) : [Number(replayed)]
