/** Mutants of the transport and the environment. */
import type { Mutant } from './mutant.ts'

export const TRANSPORT_MUTANTS: readonly Mutant[] = [
  {
    name: 'duplicate frames are delivered after a socket switch',
    rule: 'wire',
    file: 'membership/transport/framing/resend-buffer.ts',
    find: 'this.#duplicates = duplicates\n',
    replace: 'this.#duplicates = 0\n',
    test: 'test/unit/membership/transport/websocket/socket-switch-races.test.ts'
  },
  {
    name: 'unacknowledged frames are not resent after a socket switch',
    rule: 'wire',
    file: 'membership/transport/websocket/connection.ts',
    find: 'this.#takeSocket(attempt, this.#frames.move(received, from))',
    replace: 'this.#frames.move(received, from)\nthis.#takeSocket(attempt, [])',
    test: 'test/unit/membership/transport/websocket/socket-switch-races.test.ts'
  },
  {
    name: 'the stall clock advances while the process is suspended',
    rule: 'wire',
    file: 'membership/transport/websocket/stall-clock.ts',
    find: 'Math.min(this.#planned, (',
    replace: 'Math.max(0, (',
    test: 'test/unit/membership/transport/websocket/stall-detector.test.ts'
  },
  {
    name: 'an I/O timeout fires after its first step',
    rule: 'wire',
    file: 'membership/environment/io-timeout.ts',
    find: 'if (--left === 0) onTimeout()',
    replace: 'if (--left < steps) onTimeout()',
    test: 'test/unit/membership/environment/io-timeout.test.ts'
  },
  {
    name: 'the handshake timeout does not grow for a busy peer',
    rule: 'wire',
    file: 'membership/transport/websocket/dial-policy.ts',
    find: 'this.timeoutFactor(to) * 2',
    replace: 'this.timeoutFactor(to)',
    test: 'test/unit/membership/transport/websocket/io-timeout.test.ts'
  },
  {
    name: 'a timer with slack fires before it is due',
    rule: 'wire',
    file: 'membership/environment/system.ts',
    find: 'if (timer.dueMs <= now && slackTimers.has(timer))',
    replace: 'if (slackTimers.has(timer))',
    test: 'test/unit/membership/environment/environment.test.ts'
  },
  {
    name: 'slow link: the send window never shrinks',
    rule: 'wire',
    file: 'membership/transport/framing/send-window.ts',
    find: 'keptShare * this.#limitBytes',
    replace: 'this.#limitBytes',
    test: 'test/unit/membership/transport/framing/send-window.test.ts'
  },
  {
    name: 'slow link: a busy event loop closes the send window',
    rule: 'wire',
    file: 'membership/transport/framing/send-window.ts',
    find: 'linkBytes, busyBytes, rampBytes',
    replace: 'linkBytes, rampBytes',
    test: 'test/unit/membership/transport/framing/send-window.test.ts'
  },
  {
    name: 'slow link: a message overtakes a deferred message of its stream',
    rule: 'wire',
    file: 'membership/transport/framing/send-queue.ts',
    find: 'deferred.has(message.stream) || ',
    replace: '',
    test: 'test/unit/membership/transport/framing/send-window.test.ts'
  },
  {
    name: 'slow link: the receiver of a long frame sends no receipts',
    rule: 'wire',
    file: 'membership/transport/websocket/frame-exchange.ts',
    find: 'socket.sendReceipt()',
    replace: '',
    test: 'test/unit/membership/transport/websocket/awaited-acks.test.ts'
  },
  {
    name: 'slow link: the send window stays full after a socket switch',
    rule: 'wire',
    file: 'membership/transport/websocket/frame-exchange.ts',
    find: 'this.#window = new SendWindow()',
    replace: '',
    test: 'test/unit/membership/transport/websocket/awaited-acks.test.ts'
  },
  {
    name: 'a task inherits the async context of the end of its turn',
    rule: 'wire',
    file: 'membership/environment/turn-end.ts',
    find: 'inContext(run)',
    replace: 'run()',
    test: 'test/unit/membership/environment/turn-end.test.ts'
  }
]
