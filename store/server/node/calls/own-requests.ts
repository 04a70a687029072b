/**
 * Reads listed records and runs built-in commands for this node itself, in partitions that it leads.
 *
 * Owns nothing.
 */
import type { CommandRunner } from '../../commands/runner.ts'
import { StoreError } from '../../../base/errors.ts'
import type { PartitionHost } from '../../partitions/host.ts'
import { WIRE_LIMITS } from '../../../protocol/client-messages.ts'
import { decodeOutcome, encodeInput } from '../../../protocol/command-outcome.ts'
import type { KeyRange } from '../../../protocol/records/key-range.ts'
import type { Page, ScanSpec } from '../../../protocol/scan-messages.ts'
import type { CommandScope } from '../../commands/run.ts'
import type { ReplicaResponse } from '../../replication/protocol/effects.ts'
import type { PartitionCalls } from './partition-calls.ts'

interface OwnRequestsComponents {
  readonly host: PartitionHost
  readonly calls: PartitionCalls
  readonly commands: CommandRunner
}

const PAGE_BYTES = 2 * 2 ** 20

export class OwnRequests {
  readonly #components: OwnRequestsComponents

  constructor(components: OwnRequestsComponents) {
    this.#components = components
  }

  /**
   * Reads a range within one tag.
   * @throws {StoreError} the replica's error
   */
  async *pages(
    partition: number,
    range: KeyRange,
    { limit = WIRE_LIMITS.scanItemsMax, ...more }: Partial<Pick<ScanSpec, 'limit' | 'ttls'>> = {}
  ): AsyncGenerator<Page, void> {
    const { calls, host } = this.#components
    const spec = { ...range, ...more, partitions: [partition], reverse: false, limit }
    let bytesMax = PAGE_BYTES
    for (let from: Uint8Array | null = range.from; from !== null;) {
      const scan: ScanSpec = { ...spec, from, returns: 'entries', only: 'records', bytesMax }
      const response = await this.request(partition, () =>
        calls.local(ticket => host.reads.scans.request(ticket, partition, scan))
      )
      if (response.kind !== 'page') throw new Error(`invariant: a scan was settled by '${response.kind}'`)
      yield response.page
      from = response.page.next
      // Clients write the records, so one may be larger than a page.
      bytesMax = Math.max(PAGE_BYTES, response.page.nextBytes ?? 0)
    }
  }

  /** @throws {StoreError} the replica's error; COMMAND_FAILED */
  async run(scope: CommandScope, command: string, tag: Uint8Array, input: unknown): Promise<void> {
    const { calls, commands, host } = this.#components
    const response = await this.request(scope.partition, () => {
      const id = calls.nextId(host.replica(scope.partition)!.data!.commit)
      return calls.local(ticket => commands.run(ticket, { id, command, tag, input: encodeInput(input) }, scope))
    })
    if (response.kind !== 'ran') throw new Error(`invariant: a command was settled by '${response.kind}'`)
    const outcome = decodeOutcome(response.outcome)
    if ('error' in outcome) throw new StoreError('COMMAND_FAILED', outcome.error.message)
  }

  /** @throws {StoreError} NOT_LEADER; the replica's error */
  async request(partition: number, send: () => Promise<ReplicaResponse>): Promise<ReplicaResponse> {
    if (this.#components.host.replica(partition)?.leader?.serving !== true)
      throw new StoreError('NOT_LEADER', `this node no longer leads partition ${partition}`)
    const response = await send()
    if (response.kind === 'error') throw new StoreError(response.code, response.message)
    return response
  }
}
