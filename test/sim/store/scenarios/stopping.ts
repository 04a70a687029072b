/** A simulated cluster whose nodes are stopped while a client writes, with a model of the acknowledged writes. */
import { expect, vi } from 'vitest'
import { StoreError } from '../../../../store/base/errors.ts'
import type { LeaveOrCloseResult } from '../../../../store/index.ts'
import { StoreCluster, type StoreClusterOptions } from '../harness/cluster.ts'

export const indexes = (length: number): number[] => Array.from({ length }, (_, index) => index)

export async function stoppable(size: number, seed: number, options: Partial<StoreClusterOptions> = {}) {
  const cluster = await StoreCluster.filled({ seed, size, partitions: 8, ...options }, 32, 'value')
  const { simulation, nodes } = cluster
  const acknowledged = indexes(32).map(key => `key ${key}`)
  const client = await cluster.connect()
  const { clock } = simulation.client('operator')
  const sleep = (ms: number): Promise<void> => new Promise(resolve => clock.setTimer(ms, resolve))
  let written = 0
  return {
    cluster,
    simulation,
    nodes,
    client,
    sleep,
    /** Stops nodes at intervals, and writes until the last has closed. `failures` counts the failed writes. */
    stop: async (stopped: readonly number[], apartMs = 0, limitMs = 45_000) => {
      const stops = stopped.map(async (index, turn): Promise<LeaveOrCloseResult> => {
        await sleep(turn * apartMs)
        const node = nodes.get(index)!
        const result = await node.leaveOrClose()
        expect(node.status().state).toBe('closed')
        cluster.crash(index)
        return result
      })
      const ended = new AbortController()
      let failures = 0
      const write = async (): Promise<void> => {
        for (; !ended.signal.aborted; await sleep(200)) {
          const key = `written ${written++}`
          try {
            await client.put(key, 'value')
            acknowledged.push(key)
          } catch (error) {
            if (!(error instanceof StoreError)) throw error
            failures++
          }
        }
      }
      const writing = write()
      const results = await simulation.settle(Promise.all(stops), limitMs + stopped.length * apartMs)
      ended.abort()
      await simulation.settle(writing)
      return {
        failures,
        left: results.filter(({ left }) => left).length,
        reasons: results.flatMap(({ reason }) => reason ?? [])
      }
    },
    expectAllKeys: async (): Promise<void> => {
      expect(await simulation.settle(client.getMany(acknowledged))).toEqual(acknowledged.map(() => 'value'))
      await cluster.fill(client, 32, 'value')
    },
    /** Returns a function that lists the matching warnings of the nodes that are running now. */
    watchWarnings: (pattern: RegExp): (() => string[]) => {
      const spies = [...nodes.values()].map(({ address }) => vi.spyOn(simulation.host(address).environment.log, 'warn'))
      return () => spies.flatMap(({ mock }) => mock.calls.map(([, text]) => text)).filter(text => pattern.test(text))
    }
  }
}
