/**
 * The stand-in's worker thread, which answers questions on a UDP socket and sends the main thread's questions.
 *
 * The build bundles this file into a self-contained script, which `stand-in.ts` runs as a worker. Nothing imports it.
 *
 * Owns: the socket and one timer.
 */
import { createSocket, type RemoteInfo } from 'node:dgram'
import { isIPv6 } from 'node:net'
import { parentPort, workerData } from 'node:worker_threads'
import type { CancelTimer } from '../../environment/environment.ts'
import { createSystemClock } from '../../environment/system.ts'
import {
  decodeStandInMessage,
  encodeStandInMessage,
  type StandInKeys,
  type StandInQuestion,
  type StandInReport,
  type StandInWorkerData
} from './messages.ts'
import { StandInResponder } from './responder.ts'

function run(port: NonNullable<typeof parentPort>, data: StandInWorkerData): void {
  const { host, port: listenPort, token, beats } = data
  let { keys } = data
  const clock = createSystemClock()
  const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
  const responder = new StandInResponder<RemoteInfo>()
  const report = (message: StandInReport): void => {
    port.postMessage(message)
  }
  let cancel: CancelTimer = () => {}

  function send(datagram: Buffer, { port: to, address }: { port: number; address: string }): void {
    // A send error is treated as a lost datagram, which detectors tolerate.
    socket.send(datagram, to, address, () => {})
  }

  function answer(): void {
    for (const { asker, ticket, blockedMs } of responder.due(clock.now(), Atomics.load(beats, 0))) {
      send(encodeStandInMessage({ kind: 'answer', token, ticket, blockedMs }, keys), asker)
    }
    cancel()
    const { nextAtMs } = responder
    if (nextAtMs !== Infinity) cancel = clock.setTimer(Math.max(0, nextAtMs - clock.now()), answer)
  }

  socket.on('message', (datagram, asker) => {
    const message = decodeStandInMessage(datagram, keys)
    if (message === undefined) return
    if (message.kind === 'answer') {
      report({ kind: 'answer', token: message.token, ticket: message.ticket, blockedMs: message.blockedMs })
    } else if (message.token === token) {
      responder.ask(clock.now(), Atomics.load(beats, 0), asker, message.ticket, message.blockedMs)
      answer()
    }
  })
  // Throwing stops this thread and reports the error to the main thread.
  socket.on('error', error => {
    throw error
  })
  port.on('message', (message: StandInQuestion | StandInKeys) => {
    if ('keys' in message) {
      keys = message
      return
    }
    const { target, ticket, patienceMs } = message
    const question = encodeStandInMessage(
      { kind: 'question', token: target.token, ticket, blockedMs: patienceMs },
      keys
    )
    send(question, { port: target.port, address: target.host })
  })
  socket.bind(listenPort, host, () => {
    report({ kind: 'listening', port: socket.address().port })
  })
}

if (parentPort !== null) run(parentPort, workerData as StandInWorkerData)
