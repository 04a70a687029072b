/**
 * Runs the conformance suite on the built-in broadcasters, and tests the suite with deliberately broken broadcasters.
 */
import { expect, test } from 'vitest'
import {
  UnicastBroadcaster,
  unicastToAll,
  type Broadcaster,
  type BroadcasterFactory,
  type BroadcastMessage,
  type SendToMembers
} from '../../../../membership/dissemination/broadcaster.ts'
import type { MemberId } from '../../../../membership/model/configuration.ts'
import { gossip, GossipBroadcaster } from '../../../../membership/dissemination/gossip.ts'
import { LAN } from '../../../../membership/model/options.ts'
import type { View } from '../../../../membership/model/view.ts'
import {
  BROADCASTER_CHECKS,
  type BroadcasterExpectations,
  broadcasterSetting
} from '../../../../store/testing/plugins/broadcaster.ts'
import { problemsOf } from '../../../../store/testing/plugins/check.ts'
import { extendedDescribe } from '../../../extended.ts'
import { broadcasterConformance } from '../../conformance.ts'

const framesOfUnicast = (members: number, origins: number): number => origins * (members - 1)
/** On average a member sends at most four messages to each of its K neighbours, however many origins there are. */
const framesOfGossip = (members: number, _origins: number, ringCount: number): number =>
  4 * members * Math.min(ringCount, members - 1)

const gossipAtAnySize: BroadcasterFactory = (view, tuning, send) =>
  new GossipBroadcaster(view, tuning.gossipWindowMs, send)

broadcasterConformance('unicastToAll', unicastToAll, { framesMax: framesOfUnicast })
broadcasterConformance('gossip, which is unicast in small clusters', gossip, {
  framesMax: (members, ...rest) =>
    (members <= LAN.unicastMembersMax ? framesOfUnicast : framesOfGossip)(members, ...rest)
})
extendedDescribe('without the switch to unicast', () => {
  broadcasterConformance('gossip at any size', gossipAtAnySize, { framesMax: framesOfGossip })
})

/** A gossip broadcaster for subclasses to break. */
class Flawed implements Broadcaster {
  protected readonly inner: Broadcaster
  protected readonly view: View
  protected readonly send: SendToMembers

  constructor(...[view, tuning, send]: Parameters<BroadcasterFactory>) {
    this.view = view
    this.send = (to, message) => {
      this.sends(to, message, send)
    }
    this.inner = gossipAtAnySize(view, tuning, this.send)
  }

  protected sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
    send(to, message)
  }
  originate(now: number, message: BroadcastMessage): void {
    this.inner.originate(now, message)
  }
  relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
    this.inner.relay(now, via, message)
  }
  advance(now: number): void {
    this.inner.advance(now)
  }
  get nextAtMs(): number {
    return this.inner.nextAtMs
  }
  flush(): void {
    this.inner.flush()
  }
}

const votesIn = (message: BroadcastMessage): Uint8Array[] => {
  return message.kind === 'consensus' && message.message.kind === 'votes'
    ? message.message.proposals.map(({ bitmap }) => bitmap)
    : []
}

const others = (view: View): MemberId[] =>
  view.configuration.members.map(({ id }) => id).filter(id => id !== view.self.id)

type Flaw = readonly [what: string, rejectedBy: RegExp, make: BroadcasterFactory]
const flawed =
  (flaw: new (...parameters: Parameters<BroadcasterFactory>) => Flawed): BroadcasterFactory =>
  (...parameters) =>
    new flaw(...parameters)

const FLAWS: readonly Flaw[] = [
  [
    'passes nothing on',
    /from any member/,
    flawed(
      class extends Flawed {
        override relay(): void {}
      }
    )
  ],
  [
    'leaves out the bytes of cuts',
    /from any member/,
    flawed(
      class extends Flawed {
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          const inner = message.kind === 'consensus' ? message.message : undefined
          if (message.kind !== 'consensus' || inner?.kind !== 'votes') return send(to, message)
          const proposals = inner.proposals.map(({ digest, bitmap }) => ({ digest, bitmap }))
          send(to, { ...message, message: { ...inner, proposals } })
        }
      }
    )
  ],
  [
    'says each thing to its first neighbour alone',
    /simultaneous broadcasts/,
    flawed(
      class extends Flawed {
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          const [first] = this.view.subjects
          if (to.includes(first!)) send([first!], message)
        }
      }
    )
  ],
  [
    'puts all votes into one message',
    /different proposal/,
    flawed(
      class extends Flawed {
        #held: Extract<BroadcastMessage, { kind: 'consensus' }>[] = []
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          if (message.kind !== 'consensus' || message.message.kind !== 'votes') return send(to, message)
          this.#held.push(message)
          const proposals = this.#held.flatMap(({ message: held }) => (held.kind === 'votes' ? held.proposals : []))
          send(to, { ...message, message: { ...message.message, proposals } })
        }
      }
    )
  ],
  [
    'sends each message only once, even if its origin repeats it',
    /first attempt was lost/,
    flawed(
      class extends Flawed {
        readonly #said = new Set<string>()
        override originate(now: number, message: BroadcastMessage): void {
          const text = JSON.stringify(message)
          if (!this.#said.has(text)) super.originate(now, message)
          this.#said.add(text)
        }
      }
    )
  ],
  [
    'repeats only what its own member said',
    /isolated member/,
    flawed(
      class extends Flawed {
        #repeats = false
        readonly #own = new Set<string>()
        override originate(now: number, message: BroadcastMessage): void {
          const text = JSON.stringify(message)
          this.#repeats = this.#own.has(text)
          this.#own.add(text)
          if (this.#repeats) this.send(this.view.subjects, message)
          else super.originate(now, message)
        }
      }
    )
  ],
  [
    'loses sight of what it dropped',
    /30% message loss/,
    flawed(
      class extends Flawed {
        readonly #said = new Set<string>()
        override originate(...[, message]: Parameters<Broadcaster['originate']>): void {
          const text = JSON.stringify(message)
          if (!this.#said.has(text)) this.send(others(this.view), message)
          this.#said.add(text)
        }

        override relay(): void {}
      }
    )
  ],
  [
    'throws at a message that it knows',
    /duplicated and reordered/,
    flawed(
      class extends Flawed {
        readonly #seen = new Set<string>()
        override relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
          const text = `${via} ${JSON.stringify(message)}`
          if (this.#seen.has(text)) throw new Error('again')
          this.#seen.add(text)
          super.relay(now, via, message)
        }
      }
    )
  ],
  [
    'passes on whatever arrives',
    /already seen/,
    flawed(
      class extends Flawed {
        readonly #times = new Map<string, number>()
        override relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
          super.relay(now, via, message)
          // One flawed member is enough. If all were, they would multiply each other's duplicates.
          if (this.view.self.id !== this.view.configuration.members[0]!.id) return
          const text = `${via} ${JSON.stringify(message)}`
          const times = (this.#times.get(text) ?? 0) + 1
          this.#times.set(text, times)
          if (times === 2) this.send(this.view.subjects, message)
        }
      }
    )
  ],
  [
    'does not flush',
    /sends all pending/,
    flawed(
      class extends Flawed {
        override flush(): void {}
      }
    )
  ],
  [
    'flushes again what it flushed',
    /sends all pending/,
    flawed(
      class extends Flawed {
        #last: BroadcastMessage | undefined
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          this.#last = message
          send(to, message)
        }

        override flush(): void {
          super.flush()
          if (this.#last !== undefined) this.send(this.view.subjects, this.#last)
        }
      }
    )
  ],
  [
    'wants to be called at no time',
    /nextAtMs is the time/,
    flawed(
      class extends Flawed {
        override get nextAtMs(): number {
          return Number.NaN
        }
      }
    )
  ],
  [
    'wants to be called at once, again and again',
    /nextAtMs is the time/,
    flawed(
      class extends Flawed {
        override get nextAtMs(): number {
          return 0
        }
      }
    )
  ],
  [
    'wants to be called too early',
    /nextAtMs is the time/,
    flawed(
      class extends Flawed {
        override get nextAtMs(): number {
          return super.nextAtMs - 10
        }
      }
    )
  ],
  [
    'sends before its time',
    /nextAtMs is the time/,
    flawed(
      class extends Flawed {
        override advance(): void {
          this.inner.flush()
        }
      }
    )
  ],
  [
    'sends to itself',
    /to itself/,
    flawed(
      class extends Flawed {
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          send([...to, this.view.self.id], message)
        }
      }
    )
  ],
  [
    'sends to strangers',
    /to itself/,
    flawed(
      class extends Flawed {
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          send([...to, 'nobody' as MemberId], message)
        }
      }
    )
  ],
  [
    'sends twice',
    /to itself/,
    flawed(
      class extends Flawed {
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          send([...to, ...to], message)
        }
      }
    )
  ],
  [
    'speaks of another configuration',
    /to itself/,
    flawed(
      class extends Flawed {
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          send(to, { ...message, position: { ...message.position, epoch: 99 } })
        }
      }
    )
  ],
  [
    'passes on bitmaps of any size',
    /ignores bitmaps/,
    flawed(
      class extends Flawed {
        override relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
          super.relay(now, via, message)
          if (votesIn(message).some(({ length }) => length !== Math.ceil(this.view.size / 8)))
            this.send(this.view.subjects, message)
        }
      }
    )
  ],
  [
    'changes what it has sent',
    /does not mutate/,
    flawed(
      class extends Flawed {
        readonly #sent: BroadcastMessage[] = []
        protected override sends(to: readonly MemberId[], message: BroadcastMessage, send: SendToMembers): void {
          for (const bitmap of this.#sent.flatMap(votesIn)) bitmap[0]! |= 1
          this.#sent.push(message)
          send(to, message)
        }
      }
    )
  ],
  [
    'changes what it is handed',
    /does not mutate/,
    flawed(
      class extends Flawed {
        override relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
          super.relay(now, via, message)
          for (const bitmap of votesIn(message)) bitmap[0]! |= 3
        }
      }
    )
  ],
  [
    'forwards every message to every member',
    /at most framesMax/,
    (view, tuning, send) => {
      return gossipAtAnySize(view, tuning, (_to, message) => {
        send(others(view), message)
      })
    }
  ],
  [
    'passes each vote on by itself',
    /at most framesMax/,
    flawed(
      class extends Flawed {
        readonly #seen = new Set<string>()
        override originate(now: number, message: BroadcastMessage): void {
          this.relay(now, undefined, message)
        }
        override relay(...[, , message]: Parameters<Broadcaster['relay']>): void {
          const text = JSON.stringify(message)
          if (!this.#seen.has(text)) this.send(this.view.subjects, message)
          this.#seen.add(text)
        }
      }
    )
  ],
  [
    'remembers everything',
    /bounded memory/,
    flawed(
      class extends Flawed {
        readonly #seen: object[] = []
        override relay(now: number, via: MemberId | undefined, message: BroadcastMessage): void {
          this.#seen.push({ now, via, kind: message.kind })
          super.relay(now, via, message)
        }
      }
    )
  ]
]

extendedDescribe('the suite rejects broken broadcasters', () => {
  const expectations: BroadcasterExpectations = { framesMax: framesOfGossip }

  test.each(FLAWS)('a broadcaster that %s', async (_what, rejectedBy, make) => {
    const checks = BROADCASTER_CHECKS.filter(({ name }) => rejectedBy.test(name))
    expect(checks).toHaveLength(1)
    expect(await problemsOf(checks, broadcasterSetting(make, expectations))).toHaveLength(1)
  })

  test('a unicast broadcaster that claims the message count of gossip', async () => {
    const checks = BROADCASTER_CHECKS.filter(({ name }) => name.includes('at most framesMax'))
    const unicast: BroadcasterFactory = (view, _tuning, send) => new UnicastBroadcaster(view, send)
    expect(await problemsOf(checks, broadcasterSetting(unicast, expectations))).toHaveLength(1)
  })

  test('each check rejects at least one', () => {
    const idle = BROADCASTER_CHECKS.filter(({ name }) => !FLAWS.some(([, rejectedBy]) => rejectedBy.test(name))).map(
      ({ name }) => name
    )
    expect(idle).toEqual([])
  })
})
