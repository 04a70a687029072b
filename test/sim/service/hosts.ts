/** Shared helpers for the service tests: memberships to run on, a counting service, and captured logs. */
import { vi } from 'vitest'
import { createService } from '../../../store/service/create-service.ts'
import type { CreateServiceOptions, ServiceOptions } from '../../../store/service/options.ts'
import type { Service } from '../../../store/service/service.ts'
import type { Simulation } from '../../../store/testing/world/simulation.ts'
import { addressOf, MembershipCluster } from '../membership/harness.ts'

/** Collects the warnings and errors that the hosts log from now on. */
export function logOf(simulation: Simulation, hosts: readonly string[]): string[] {
  const lines: string[] = []
  for (const host of hosts) {
    const { log } = simulation.host(host).environment
    for (const level of ['warn', 'error'] as const)
      vi.spyOn(log, level).mockImplementation((_fields, message) => {
        lines.push(message)
      })
  }
  return lines
}

export const lossesIn = (log: readonly string[]): string[] =>
  log.filter(line => /\bstates?\b/.test(line) && /\blost\b/.test(line))

/** A key for each partition. */
export function keysOf(service: Pick<Service, 'partitionOf'>, partitions: number): string[] {
  const keys = new Map<number, string>()
  for (let number = 0; keys.size < partitions; number++) keys.set(service.partitionOf(`key ${number}`), `key ${number}`)
  return Array.from({ length: partitions }, (_, partition) => keys.get(partition)!)
}

export interface Count {
  count: number
}
export type Counter = Service<Count, number, number>

/** A service that keeps an in-memory count per partition. Each call adds to the count. */
export const counting = (partitions: number): ServiceOptions<Count, number, number> => ({
  name: 'counts',
  partitions,
  acquire: (_partition, { state }) => (state as Count | undefined) ?? { count: 0 },
  release: (_partition, { held }) => held,
  call: (add, { held }) => (held.count += add)
})

/** Adds to the count of each partition, and returns the distinct counts. */
export async function addToAll(
  simulation: Simulation,
  service: Counter,
  partitions: number,
  add: number
): Promise<number[]> {
  const counts = await simulation.settle(
    Promise.all(keysOf(service, partitions).map(key => service.call(key, add, { deadlineMs: 60_000 })))
  )
  return [...new Set(counts)].sort((a, b) => a - b)
}

export class ServiceHosts {
  readonly cluster: MembershipCluster
  readonly simulation: Simulation
  log: string[] = []

  private constructor(seed: number) {
    this.cluster = new MembershipCluster({ seed })
    this.simulation = this.cluster.simulation
  }

  static async form(seed: number, size: number): Promise<ServiceHosts> {
    const hosts = new ServiceHosts(seed)
    await hosts.cluster.form(size)
    hosts.log = logOf(hosts.simulation, [...hosts.cluster.processes.keys()])
    return hosts
  }

  async open<Held, Message, Answer>(
    index: number,
    options: CreateServiceOptions<Held, Message, Answer>
  ): Promise<Service<Held, Message, Answer>> {
    return await createService(this.cluster.processes.get(addressOf(index))!.membership, options)
  }

  /** Opens a service on the first `count` members. */
  async openAll<Held, Message, Answer>(
    count: number,
    options: CreateServiceOptions<Held, Message, Answer>
  ): Promise<Service<Held, Message, Answer>[]> {
    return await this.simulation.settle(
      Promise.all(Array.from({ length: count }, (_, index) => this.open(index, options)))
    )
  }

  async sleep(ms: number): Promise<void> {
    await new Promise<void>(resolve => {
      this.simulation.clock.setTimer(ms, resolve)
    })
  }
}
