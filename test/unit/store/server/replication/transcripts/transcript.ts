/**
 * Runs a script of commands on the replicas of one partition, and writes below each command what it has caused. The
 * idea is that of the data-driven tests in etcd/raft. README.md lists the commands.
 */
import { ERA_NUMBERS, erasSkipped } from '../../../../../../store/protocol/cluster/force-order.ts'
import { keyText } from '../../../../../../store/protocol/records/key-range.ts'
import type { Ballot } from '../../../../../../store/protocol/records/log-position.ts'
import { type Entry, NO_BALLOT } from '../../../../../../store/server/log/entries.ts'
import { type Item, unpackItems } from '../../../../../../store/server/log/item-block.ts'
import type { Effect } from '../../../../../../store/server/replication/protocol/effects.ts'
import type { GroupMessage } from '../../../../../../store/server/replication/protocol/messages.ts'
import type { Replica } from '../../../../../../store/server/replication/replica.ts'
import { bodyText, id, of, ReplicaNet } from '../replica-harness.ts'

const LEASES = { leaseMs: 500, leaseDriftPercent: 10, leaseReadsMin: 1 }
/** The era in which a partition continues after its first forced recovery. */
const FORCED_ERA = erasSkipped(0)

/** Returns the script with its recorded output, the indented lines, replaced by what happens now. */
export function transcribe(script: string): string {
  let scene = new Scene('')
  const lines = script.split('\n').filter(line => !line.startsWith(' '))
  return lines
    .flatMap(line => {
      if (line === '' || line.startsWith('#')) return line
      const [name, members, option] = line.split(' ')
      if (name !== 'group') return [line, ...scene.run(line)]
      scene = new Scene(members!, option)
      return line
    })
    .join('\n')
}

class Scene {
  readonly #net: ReplicaNet
  /** The latest text of each state, by store and name. */
  readonly #states = new Map<string, string>()
  /** The index in the latest ack, by sender and receiver. */
  readonly #acks = new Map<string, number>()
  #output: string[] = []
  #epoch = 1

  /** Forms a group that is at rest at time 100. Its first member leads. */
  constructor(members: string, option?: string) {
    const leases = option === 'leases' ? LEASES : undefined
    const net = (this.#net = new ReplicaNet(members, {}, leases, option === 'os' ? 'os' : 'sync'))
    net.onStep = (name, effects) => this.#record(name, effects)
    net.view(this.#epoch, members, members)
    net.pass(100)
  }

  run(line: string): readonly string[] {
    const [name, ...words] = line.split(' ')
    const command = this.#commands[name!]
    if (command === undefined) throw new Error(`unknown command '${line}'`)
    this.#output = []
    command(...words)
    this.#net.settle()
    this.#exchangeLeases()
    return this.#output
  }

  readonly #commands: Readonly<Record<string, (...words: string[]) => unknown>> = {
    view: (live, slots) => this.#net.view(++this.#epoch, live.replace('live=', ''), slots.replace('slots=', '')),
    force: (store, live, slots) => {
      this.#net.forced = { epoch: this.#epoch + 1, era: FORCED_ERA, store: id(store), empty: false }
      this.#commands['view']!(live, slots)
    },
    put: (store, key, value = '1') => this.#net.write(store, key, value),
    get: (store, key) => this.#net.read(store, key),
    load: (store, keys) => {
      this.#net.batch(store, Object.fromEntries(keys.split('').map(key => [key, '1'])))
      this.#net.pass(400)
      this.#output = []
    },
    compact: store => this.#net.dropValues(store),
    pace: (store, ms) => this.#net.waitsMs.set(store, Number(ms)),
    pass: ms => this.#net.pass(Number(ms)),
    crash: stores => stores.split('').forEach(store => this.#net.crash(store)),
    detect: store => {
      for (const [name, crashed] of this.#net.foundCrashed) {
        crashed.add(id(store))
        this.#net.input(name, { kind: 'crashed' })
      }
    },
    close: store => (this.#net.closing.stores = new Set([...this.#net.closing.stores, id(store)])),
    slow: (stores = '') => (this.#net.unfit.stores = new Set(stores.split('').map(id))),
    lose: (kinds, from, to?: string) => {
      const matches = of(kinds.replaceAll(',', ' '), from === '*' ? undefined : from)
      this.#net.lost = envelope => matches(envelope) && (to?.includes(envelope.to) ?? true)
    },
    heal: () => (this.#net.lost = () => false)
  }

  /** Delivers the lease requests that are due, and their grants. Nodes exchange these, not replicas. */
  #exchangeLeases(): void {
    const { leases, now } = this.#net
    for (const [holder, own] of leases) {
      for (const { to, message } of own.due(now)) {
        const isLost = this.#isCut(holder, to)
        this.#print(holder, `> ${to} ask${isLost ? ' (lost)' : ''}`)
        if (isLost) continue
        const grant = leases.get(to)!.receive(now, id(holder), message)
        if (grant?.kind !== 'grant') throw new Error(`${to} has granted no lease`)
        const isGrantLost = this.#isCut(to, holder)
        this.#print(to, `> ${holder} grant ${grant.ms} ms${isGrantLost ? ' (lost)' : ''}`)
        if (!isGrantLost) own.receive(now, to, grant)
      }
    }
  }

  /** Lease messages share the fate of the confirmations that they replace. */
  #isCut(from: string, to: string): boolean {
    const message = { kind: 'confirm', generation: 0, ballot: NO_BALLOT, round: 0 } as const
    return !this.#net.store(from).up || !this.#net.store(to).up || this.#net.lost({ from, to, message })
  }

  #print(store: string, text: string): void {
    this.#output.push(`${String(this.#net.now).padStart(6)} ${store}  ${text}`)
  }

  /** Records one step of a replica: its changes of state, and then its effects. */
  #record(store: string, effects: readonly Effect[]): void {
    const print = (text: string): void => this.#print(store, text)
    for (const [name, state] of Object.entries(statesOf(this.#net.replica(store)))) {
      const before = this.#states.get(`${store} ${name}`) ?? 'none'
      this.#states.set(`${store} ${name}`, state)
      if (state !== before && !(name === 'handover' && [before, state].includes('none'))) print(`${name}: ${state}`)
    }
    for (const effect of effects) {
      if (effect.kind === 'verifyReplicas') print(`has the replicas ${effect.stores.join('')} compared`)
      if (effect.kind === 'deleteData') print('deletes its replica')
      if (effect.kind === 'respond') {
        const { response } = effect
        if (response.kind === 'values') print(`> client ${response.values.map(valueText).join(' ')}`)
        else print(`> client ${response.kind === 'error' ? response.code : response.kind}`)
      }
      if (effect.kind !== 'send' || this.#onlySpreadsCommit(store, effect)) continue
      const { to, message } = effect
      const isLost = this.#net.stores.get(to)?.up === false || this.#net.lost({ from: store, to, message })
      print(['>', to, message.kind, detailsOf(message), isLost ? '(lost)' : ''].filter(Boolean).join(' '))
    }
  }

  /** True for an append without entries, and for an ack that repeats the previous one. */
  #onlySpreadsCommit(from: string, { to, message }: Effect & { kind: 'send' }): boolean {
    if (message.kind === 'append') return message.entries.length === 0
    if (message.kind !== 'appended') return false
    const isRepeated = this.#acks.get(from + to) === message.seq
    this.#acks.set(from + to, message.seq)
    return isRepeated
  }
}

const ballotText = ({ epoch, attempt, store }: Ballot): string => `${epoch}.${attempt}.${store}`
const valueText = (value: Uint8Array | null): string => (value === null ? 'not found' : `value ${keyText(value)}`)
const itemsText = (items: readonly Item[]): string =>
  `{${items.map(({ key, value }) => `${keyText(key)}=${keyText(value)}`).join(' ')}}`
const entriesText = (entries: readonly Entry[]): string =>
  entries.map(({ seq, body }) => `[${indexText(seq)} ${bodyText(body)}]`).join(' ')

/** Writes the indexes after a forced recovery relative to its base, `F`. */
function indexText(seq: number): string {
  const offset = seq - FORCED_ERA * ERA_NUMBERS
  if (offset < 0) return String(seq)
  return offset === 0 ? 'F' : `F+${offset}`
}

function statesOf({ self, group, election, leader, state }: Replica): Record<string, string> {
  const { request, relief, leader: seen } = election.states
  return {
    group: group === undefined ? 'none' : `${group.members.join('')}, generation ${group.generation}`,
    fence: state.fenced ? `forced in epoch ${state.view!.forced!.epoch}` : 'none',
    request: request.kind,
    relief: relief.kind === 'due' ? `due, ${relief.takeovers} takeovers so far` : relief.kind,
    leader: seen.kind === 'none' || seen.ballot.store === self ? 'none' : `${seen.kind} ${ballotText(seen.ballot)}`,
    term: leader === undefined ? 'none' : `${leader.phase} ${ballotText(leader.ballot)}`,
    handover: leader === undefined ? 'none' : stageText(leader.handover.stage)
  }
}

function stageText(stage: NonNullable<Replica['leader']>['handover']['stage']): string {
  if (stage.kind === 'preparing' && stage.retryAt > 0) return `preparing, no pause before ${stage.retryAt}`
  if (stage.kind !== 'paused') return stage.kind
  const nominee = stage.nominee === undefined ? '' : `, nominee ${stage.nominee}`
  return `paused${stage.hasBarrier ? ', barrier logged' : ''}${nominee}`
}

const leasesText = ({ leases = [] }: GroupMessage & { kind: 'promise' }): string =>
  leases.map(({ holder, ms }) => `, ${holder}'s lease lasts ${ms} ms`).join('')

function detailsOf(message: GroupMessage): string {
  switch (message.kind) {
    case 'prepare':
    case 'leading':
      return ballotText(message.ballot)
    case 'promise':
      return `${ballotText(message.ballot)}, log ends at ${indexText(message.last.seq)}${leasesText(message)}`
    case 'refused':
      return `promised ${ballotText(message.promised)}`
    case 'transferLeader':
      return `seen ${ballotText(message.seen)}${message.releaseId > 0 ? ', asks for a release' : ''}`
    case 'append':
    case 'catchUp':
      return entriesText(message.entries)
    case 'chunk': {
      const from = message.after === null ? `from index ${indexText(message.start)}` : `after ${keyText(message.after)}`
      return `${itemsText(unpackItems(message.items))} ${from}${message.done ? ', last' : ''}`
    }
    case 'delta':
      return `${itemsText(message.items)} for the entries ${message.entries.map(({ seq }) => indexText(seq)).join(' ')}`
    case 'appended':
      return `${indexText(message.seq)}${message.unsynced === true ? ', unsynced' : ''}`
    case 'transferAck': {
      if (message.position < 0) return 'no data'
      const keys = message.cursor === null ? '' : `, keys up to ${keyText(message.cursor)}`
      return indexText(message.position) + keys
    }
    case 'groupUpdate':
      return message.group.members.join('')
    default:
      return ''
  }
}
