/** Links that the hosts of two sites share. */
import { expect, test } from 'vitest'
import { CHANNELS } from '../../../../../membership/environment/environment.ts'
import { createTestWorld } from '../../../../../store/testing/index.ts'
import { Simulation } from '../../../../../store/testing/world/simulation.ts'

/** Hosts a and b are on one site, and c is on the other. A megabyte takes a second. */
async function sites() {
  const simulation = new Simulation({ seed: 1 })
  const link = simulation.network.link(['a:1', 'b:1'], ['c:1'], { latencyMs: 5, bandwidthBytesPerMs: 1000 })
  const arrivals = new Map<string, number>()
  const transportOf = (host: string) => simulation.environment(`${host}:1`).transport
  for (const host of 'abc') {
    await transportOf(host).start()
    transportOf(host).receive(CHANNELS.store, message =>
      arrivals.set((message as string[])[0]!, simulation.nowMs / 1000)
    )
  }
  const send = (name: string, from: string, to: string, bytes: number, stream = 0) =>
    transportOf(from).send(`${to}:1`, CHANNELS.store, [name, new Uint8Array(bytes)], stream)
  return { simulation, link, arrivals, send, transportOf }
}

test('connections share each direction of a link, also after a heal, and local traffic avoids it', async () => {
  const { simulation, link, arrivals, send } = await sites()
  simulation.network.faults.heal()
  for (const pair of ['ac', 'bc', 'ca', 'ab']) send(pair, pair[0]!, pair[1]!, 2e6)
  await simulation.run()
  expect(['ac', 'bc', 'ab'].map(name => Math.round(arrivals.get(name)!))).toEqual([4, 4, 0])
  // Alone it would take 2 s, but its pongs queue behind the data of the other direction.
  expect(arrivals.get('ca')).toBeGreaterThan(2)
  expect(arrivals.get('ca')).toBeLessThan(3.5)
  expect(link.bytes / 6e6).toBeCloseTo(1, 2)
})

test('a small message waits for what is in the socket, and for its own stream', async () => {
  const { simulation, arrivals, send } = await sites()
  send('large', 'a', 'c', 4e6, 1)
  send('behind', 'a', 'c', 1, 1)
  send('beside', 'a', 'c', 1, 2)
  await simulation.run()
  expect([...arrivals.keys()]).toEqual(['beside', 'large', 'behind'])
  expect(arrivals.get('beside')).toBeGreaterThan(0.03)
})

test('a crash loses what is queued, and an orderly close delivers it', async () => {
  const { simulation, arrivals, send, transportOf } = await sites()
  for (const host of 'ab') send(host, host, 'c', 1e6)
  await simulation.runFor(100)
  simulation.host('a:1').crash()
  await transportOf('b').close()
  await simulation.run()
  expect([...arrivals.keys()]).toEqual(['b'])
})

test.each([{ latencyMs: -1 }, { blocked: true }, undefined])('a world refuses the shape %j', shape => {
  expect(() => createTestWorld(1).link(['a'], ['b'], shape as never)).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
})
