/**
 * Benchmark: what optional mechanisms gain. Each scenario runs on two copies of this checkout. In one, an edit turns
 * the mechanism off.
 */
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildSeparateModules } from '../../separate-modules.ts'
import { applyMutant, type Mutant } from '../../sim/mutants/mutant.ts'
import { cliOf, THIS_CHECKOUT } from '../compare/checkout.ts'
import { repeat, type Row } from '../large/report.ts'
import { coldMove, flippedBit, type Scenario, slowReads } from './scenarios.ts'

/** `find` and `replace` apply to the built file. */
interface Mechanism extends Pick<Mutant, 'file' | 'find' | 'replace'> {
  readonly scenario: Scenario
}

const MECHANISMS = Object.freeze({
  prefetch: {
    file: 'store/storage/reads/segment-reader.ts',
    find: 'reads.length < BULK_READS_MIN',
    replace: 'true',
    scenario: coldMove
  },
  'load-gate': {
    file: 'store/http/load-gate.ts',
    find: 'this.#limit *= 2',
    replace: 'this.#limit *= 1',
    scenario: slowReads
  },
  'bit-correction': {
    file: 'store/storage/leveldb/level-tables.ts',
    find: 'const bit = flippedBit(table, handle)',
    replace: 'const bit = undefined',
    scenario: flippedBit
  }
} satisfies Record<string, Mechanism>)

export const MECHANISM_NAMES = Object.keys(MECHANISMS) as readonly (keyof typeof MECHANISMS)[]

export interface MechanismsOptions {
  /** @default all */
  readonly names?: typeof MECHANISM_NAMES | undefined
  /** The records of 1 KB in the scenarios that load data. @default 200,000 */
  readonly records?: number | undefined
  /** @default 3 */
  readonly runs?: number | undefined
  readonly progress?: (text: string) => void
}

async function turnOff(name: string, mechanism: Mechanism, root: string): Promise<void> {
  const built = join(root, 'dist', mechanism.file.replace(/\.ts$/, '.js'))
  await writeFile(built, applyMutant({ ...mechanism, name, rule: name }, await readFile(built, 'utf8')))
}

export async function mechanismsBench(options: MechanismsOptions = {}): Promise<Row[]> {
  const { names = MECHANISM_NAMES, records = 200_000, runs = 3, progress = () => {} } = options
  const rows: Row[] = []
  for (const name of names) {
    const copy = await mkdtemp(join(tmpdir(), 'coterie-without-'))
    try {
      const roots = { on: join(copy, 'on'), off: join(copy, 'off') }
      for (const root of Object.values(roots)) buildSeparateModules(root, THIS_CHECKOUT)
      await turnOff(name, MECHANISMS[name], roots.off)
      const medians = await repeat(runs, progress, async report => {
        for (const [mechanism, root] of Object.entries(roots))
          report({ table: name, mechanism, ...(await MECHANISMS[name].scenario(cliOf(root), records)) })
      })
      rows.push(...medians)
    } finally {
      await rm(copy, { recursive: true, force: true })
    }
  }
  return rows
}
