/**
 * How often a test repeats a random run, and with which seeds.
 *
 * `TEST_SEED=17 npx vitest run PATH` replays one seed. `SEEDS_OFFSET=1000` adds 1,000 to every seed, so that the same
 * number of runs explores other histories. `SEEDS_SCALE=30 npx vitest run PATH --testTimeout 3600000` multiplies all
 * repetitions, to search further. Nothing lowers them: many tests derive a cluster shape or a kind of fault from the
 * seed, and ask for as many seeds as it takes to cover them all.
 */
const replayed = process.env['TEST_SEED']

const SCALE = Number(process.env['SEEDS_SCALE'] ?? 1)
if (!(SCALE > 0)) throw new RangeError('SEEDS_SCALE must be a positive number')

const OFFSET = Number(process.env['SEEDS_OFFSET'] ?? 0)
if (!Number.isSafeInteger(OFFSET) || OFFSET < 0) throw new RangeError('SEEDS_OFFSET must be a non-negative integer')

/** True if the seeds are those of CI. Only then may a test require that they reach a state which many seeds miss. */
export const HAS_USUAL_SEEDS = replayed === undefined && OFFSET === 0 && SCALE <= 1

/** Multiplies a number of repetitions by `SEEDS_SCALE`, if that is above 1. */
export const scaled = (count: number): number => Math.ceil(count * Math.max(1, SCALE))

/** Returns `count` consecutive seeds, or only the seed that is being replayed. */
export const seedsToRun = (count: number, first = 1): number[] =>
  replayed === undefined
    ? Array.from({ length: scaled(count) }, (_, index) => OFFSET + first + index)
    : [Number(replayed)]
