/** The invariants of a transfer's sender detect a broken state, and the replica's invariants include them. */
import { expect, test, vi } from 'vitest'
import { TransferSender } from '../../../../../../store/server/replication/transfer/sender.ts'
import { FakeHost, FakeTerm, viewOf } from '../module-harness.ts'
import { id, ReplicaNet } from '../replica-harness.ts'

/** A sender that has pushed an empty replica to D, and has numbered its request and its chunk with `rounds`. */
function afterPush(rounds: number[]): TransferSender {
  const host = new FakeHost('A')
  host.state.changeView(viewOf('ABCD', 2))
  host.state.transfers.mayPush = () => true
  const sender = new TransferSender(host.state, new FakeTerm(host.state), host.out, () => rounds.shift()!, id('D'), 2)
  sender.tick(0)
  const read = host.effects().find(effect => effect.kind === 'readChunk')!
  const empty = new Uint8Array()
  sender.onChunkRead(read.token, { items: empty, done: true, retries: { block: empty, count: 0 } })
  return sender
}

test('a push whose ack could be mistaken for that of its request breaks an invariant', () => {
  expect(() => afterPush([1, 2]).invariants()).not.toThrow()
  expect(() => afterPush([1, 1]).invariants()).toThrow('invariant: a pushed chunk has a later round than its request')
})

test('the harness checks the senders of a leader after each step', () => {
  const net = new ReplicaNet('ABC')
  net.view(1, 'ABCD', 'ABC')
  net.settle()
  vi.spyOn(TransferSender.prototype, 'invariants').mockImplementation(() => {
    throw new Error('invariant: of a sender')
  })
  expect(() => {
    net.view(2, 'ABCD', 'ABD')
    net.settle()
  }).toThrow('invariant: of a sender')
})
