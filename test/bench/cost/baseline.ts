/** The recorded cost of each workload, and the check that CI makes against it. */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { THIS_CHECKOUT } from '../compare/checkout.ts'
import type { WorkloadName } from './workloads.ts'

const PATH = join(THIS_CHECKOUT, 'test/bench/cost/baseline.json')
const TOLERANCE_PERCENT = 2
const LIMITED = Object.freeze(['blocks', 'copiedBytes'] as const)

/** The totals of a workload's window. */
export type Cost = Readonly<Record<(typeof LIMITED)[number], number>>
export type Baseline = Partial<Record<WorkloadName, Cost>>

export const readBaseline = (): Baseline => JSON.parse(readFileSync(PATH, 'utf8')) as Baseline

export function recordCost(workload: WorkloadName, { blocks, copiedBytes }: Cost): void {
  writeFileSync(PATH, `${JSON.stringify({ ...readBaseline(), [workload]: { blocks, copiedBytes } }, undefined, 2)}\n`)
}

/** Describes each figure that is too far above the recorded one. */
export function excesses(cost: Cost, recorded: Cost | undefined): string[] {
  if (recorded === undefined) return ['no baseline is recorded']
  return LIMITED.filter(name => 100 * cost[name] > (100 + TOLERANCE_PERCENT) * recorded[name]).map(
    name => `${name} rose by over ${TOLERANCE_PERCENT}%, from ${recorded[name]} to ${cost[name]}`
  )
}
