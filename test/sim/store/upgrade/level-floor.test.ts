/**
 * Rule U8, with this build posing as the older releases. Its membership and agreed state are then those of the level,
 * but its store is today's. released-levels.test.ts runs the real releases.
 */
import { describe } from 'vitest'
import type { Transport } from '../../../../membership/environment/index.ts'
import { Client } from '../../../../store/client/client.ts'
import { StoreNode } from '../../../../store/server/node/node.ts'
import { decodeAgreedState, encodeAgreedState } from '../../../../store/protocol/agreed-state.ts'
import type { ClusterView } from '../../../../store/protocol/client-messages.ts'
import { LEVELS } from '../../../../store/protocol/cluster/levels.ts'
import { extendedCases } from '../../../extended.ts'
import { testLevelFloor } from '../harness/level-floor.ts'

const SEEDS_PER_LEVEL = 3

/** Hides the cluster's level in a response, since a client would refuse the cluster. */
function withoutLevel(response: unknown): unknown {
  const { view } = response as { view?: ClusterView }
  if (view === undefined) return response
  const state = decodeAgreedState(view.state)
  const controls = { ...state.controls, level: LEVELS.min }
  return { ...(response as object), view: { ...view, state: encodeAgreedState({ ...state, controls }) } }
}

class OlderClient extends Client {
  constructor(...[components, options]: ConstructorParameters<typeof Client<string, string>>) {
    const transport = components.transport as Transport
    const receive = transport.receive.bind(transport)
    transport.receive = (channel, receiver) =>
      receive(channel, (message, from) => receiver(withoutLevel(message), from))
    super(components, options)
  }
}

describe.each([1, ...extendedCases(2, 3, 4), 5])('a cluster at level %i', max => {
  const older = { StoreNode, Client: OlderClient as typeof Client, levels: { min: 1, max } }
  testLevelFloor(() => Promise.resolve(older), SEEDS_PER_LEVEL, 1 + (max - 1) * SEEDS_PER_LEVEL)
})
