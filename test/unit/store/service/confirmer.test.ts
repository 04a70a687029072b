/** Rule T12: which responses of other members count as a confirmation. */
import { expect, test } from 'vitest'
import type { ConfigurationId } from '../../../../membership/model/index.ts'
import { Confirmer } from '../../../../store/service/confirmer.ts'
import type { OwnershipInput } from '../../../../store/service/ownership-protocol.ts'

test("only a response to this instance, for this configuration, and from the request's time", () => {
  const inputs: OwnershipInput[] = []
  const confirmer = new Confirmer(
    {
      membership: { configuration: { id: 'mine', epoch: 7 } } as never,
      port: { nextCall: () => 41 } as never,
      moment: () => ({ now: 900, wall: 1900 }),
      apply: input => inputs.push(input)
    },
    { name: 'rooms', leaseMs: 2000 }
  )
  const respond = (call: number, id: string): void => {
    const configuration = id as ConfigurationId
    confirmer.onResponse({ service: 'rooms', kind: 'confirmResponse', call, configuration, now: 5, wall: 1005 }, 'b:1')
  }
  respond(41, 'later')
  respond(40, 'mine')
  expect(inputs).toEqual([])
  respond(41, 'mine')
  expect(inputs).toEqual([{ kind: 'confirmed', requested: { now: 5, wall: 1005 }, epoch: 7 }])
})
