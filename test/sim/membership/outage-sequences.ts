/** Sequences of outages among three nodes, at the end of which exactly two nodes are up (rule M19). */
import type { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import type { Simulation } from '../../../store/testing/world/simulation.ts'

const NODES = [0, 1, 2]

/** `return` restarts, resumes or reconnects a node. Every other action takes it down. */
export interface Step<Fault extends string> {
  readonly node: number
  readonly action: Fault | 'return'
}

export const describeSteps = (steps: readonly Step<string>[]): string =>
  steps.map(({ node, action }) => `${action} ${node}`).join(', ')

const downAfter = (steps: readonly Step<string>[]): number[] =>
  NODES.filter(node => (steps.findLast(step => step.node === node)?.action ?? 'return') !== 'return')

function nextSteps<Fault extends string>(steps: readonly Step<Fault>[], faults: readonly Fault[]): Step<Fault>[] {
  const down = downAfter(steps)
  return NODES.flatMap((node): Step<Fault>[] =>
    down.includes(node) ? [{ node, action: 'return' }] : faults.map(action => ({ node, action }))
  )
}

/** The ways to end a sequence: one of the nodes that are down stays away, and the others return. */
function endings<Fault extends string>(steps: readonly Step<Fault>[]): Step<Fault>[][] {
  const down = downAfter(steps)
  return down.map(away => [
    ...steps,
    ...down.filter(node => node !== away).map((node): Step<Fault> => ({ node, action: 'return' }))
  ])
}

/** Every sequence whose last fault is at most its `length`-th step. Nodes first fail in numerical order. */
export function allSequences<Fault extends string>(faults: readonly Fault[], length: number): Step<Fault>[][] {
  const all: Step<Fault>[][] = []
  const extend = (steps: readonly Step<Fault>[]): void => {
    if (steps.at(-1)?.action !== 'return') all.push(...endings(steps))
    if (steps.length === length) return
    const unused = new Set(steps.map(({ node }) => node)).size
    for (const step of nextSteps(steps, faults)) if (step.node <= unused) extend([...steps, step])
  }
  extend([])
  return all
}

export function randomSequence<Fault extends string>(
  faults: readonly Fault[],
  length: number,
  random: SeededRandom
): Step<Fault>[] {
  const steps: Step<Fault>[] = []
  while (steps.length < length || downAfter(steps).length === 0) {
    const node = random.pick(NODES)
    steps.push(random.pick(nextSteps(steps, faults).filter(step => step.node === node)))
  }
  return random.pick(endings(steps))
}

/** A time between two steps that may interrupt a detection, a decision or a restart. */
export const randomGapMs = (random: SeededRandom): number => random.between(0, random.pick([30, 600, 3000, 14_000]))

/** Takes a running node off the network. Depending on the seed, its messages are lost or its connections stall. */
export function cutOff({ network: { faults } }: Simulation, address: string, seed: number): void {
  const fault = seed % 2 === 0 ? { blocked: true } : { cut: true }
  faults.setEgress(address, fault)
  faults.setIngress(address, fault)
}

export function reconnect({ network: { faults } }: Simulation, address: string): void {
  faults.setEgress(address, {})
  faults.setIngress(address, {})
}
