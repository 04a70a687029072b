/**
 * Runs replica tests on both routes that a write can take to its followers. On a node, most writes travel in blocks.
 * Appends remain for elections, large writes and catching up.
 *
 * Owns the route of the running test.
 */
import { beforeEach, describe, test as testOnce } from 'vitest'
import type { Durability } from '../../../../../store/server/replication/protocol/effects.ts'
import type { LeaseOptions } from '../../../../../store/server/replication/state/leases.ts'
import type { ReplicaOptions } from '../../../../../store/server/replication/state/replica-state.ts'
import { BlockNet } from './block-harness.ts'
import { ReplicaNet } from './replica-harness.ts'

const NETS = Object.freeze({ appends: ReplicaNet, blocks: BlockNet })

type Route = keyof typeof NETS

let current: Route | undefined

/** Turns a function that declares a test into one that declares it for each route. */
function onBothRoutes<Parameters extends unknown[]>(declare: (...parameters: Parameters) => void) {
  return (...parameters: Parameters): void => {
    for (const route of Object.keys(NETS) as Route[])
      describe(`on ${route}`, () => {
        beforeEach(() => {
          current = route
          return () => {
            current = undefined
          }
        })
        declare(...parameters)
      })
  }
}

/** Like Vitest's `test`, but runs the test once on each route. */
export const test = Object.assign(onBothRoutes<[title: string, body: () => unknown, timeoutMs?: number]>(testOnce), {
  each: ((cases: readonly unknown[]) => onBothRoutes(testOnce.each(cases))) as typeof testOnce.each
})

/** Returns the route of the running test. */
export function route(): Route {
  if (current === undefined) throw new Error('a test that uses replicas must be declared with the `test` of routes.ts')
  return current
}

/** Creates a net on the route of the running test. */
export const createNet = (...parameters: ConstructorParameters<typeof ReplicaNet>): ReplicaNet =>
  new NETS[route()](...parameters)

/** Creates a net whose stores, one for each letter of `genesis`, have formed a group. The first store leads it. */
export function formNet(
  genesis = 'ABC',
  options?: Partial<ReplicaOptions>,
  leases?: LeaseOptions,
  durability?: Durability
): ReplicaNet {
  const net = createNet(genesis, options, leases, durability)
  net.view(1, genesis, genesis)
  net.settle()
  return net
}
