/** Taps the transports of a cluster's nodes, and reports the messages between replicas that they send. */
import { type Address, CHANNELS, type Environment } from '../../../../membership/environment/environment.ts'
import { PARTITIONS_MAX } from '../../../../ring/index.ts'
import { BodyBytes } from '../../../../store/server/log/body-bytes.ts'
import { BytePool } from '../../../../store/server/log/byte-pool.ts'
import type { RunHeader } from '../../../../store/server/log/entry-block.ts'
import { appendedOf, appendOfRun, decodeBlockMessage } from '../../../../store/server/peers/block-messages.ts'
import { type Packet, unpack } from '../../../../store/server/peers/packets.ts'
import type { GroupMessage } from '../../../../store/server/replication/protocol/messages.ts'

/** @param isRun true for the `append` that a run stands for, and for the `appended` that its block's ack stands for */
export type Listener = (partition: number, message: GroupMessage, isRun: boolean, to: Address) => void

export class Wiretap {
  /** The runs of every block, by its receiver and number. A duplicate may be acknowledged at any later time. */
  readonly #blocks = new Map<string, (RunHeader & { readonly partition: number })[]>()
  readonly #pool = new BytePool()

  /** Returns the environment for the node at `address`, which passes what the node sends to `heard`. */
  tap(environment: Environment, address: Address, heard: Listener): Environment {
    const { transport } = environment
    const send: typeof transport.send = (to, channel, message, stream) => {
      if (channel === CHANNELS.store && message instanceof Uint8Array) this.#hearBlock(address, to, message, heard)
      const { m: packet } = message as { m?: Packet }
      for (const item of packet === undefined ? [] : unpack(packet, new BodyBytes(this.#pool)))
        heard(item.partition, item.message, false, to)
      transport.send(to, channel, message, stream)
    }
    const tapped = new Proxy(transport, {
      get(target, name) {
        if (name === 'send') return send
        const value: unknown = Reflect.get(target, name, target)
        return typeof value === 'function' ? (value.bind(target) as unknown) : value
      }
    })
    return { ...environment, transport: tapped }
  }

  #hearBlock(from: Address, to: Address, bytes: Uint8Array, heard: Listener): void {
    const { message } = decodeBlockMessage(bytes, this.#pool, PARTITIONS_MAX)
    if (message.kind === 'ack') {
      const runs = this.#blocks.get(`${from} ${message.number}`)
      if (runs === undefined) throw new Error(`${from} has acknowledged block ${message.number}, which it was not sent`)
      for (const [position, run] of runs.entries())
        if (!message.declined.includes(position)) heard(run.partition, appendedOf(run, message), true, to)
      return
    }
    const runs = []
    for (const { cursor } = message.block; cursor.nextRun();) {
      const { partition, generation, ballot, settled, commit, first, last } = cursor
      runs.push({ partition, generation, ballot, settled, commit, first, last })
      heard(partition, appendOfRun(message), true, to)
    }
    this.#blocks.set(`${to} ${message.number}`, runs)
  }
}
