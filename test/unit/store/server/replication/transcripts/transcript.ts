/**
 * Runs a script of commands on the replicas of one partition, and writes below each command what it has caused. The
 * idea is that of the data-driven tests in etcd/raft. README.md lists the commands.
 */
import type { Ballot } from '../../../../../../store/protocol/records/log-position.ts'
import type { Effect } from '../../../../../../store/server/replication/protocol/effects.ts'
import type { GroupMessage } from '../../../../../../store/server/replication/protocol/messages.ts'
import type { Replica } from '../../../../../../store/server/replication/replica.ts'
import { bodyText, id, of, ReplicaNet } from '../replica-harness.ts'

/** Returns the script with its recorded output, the indented lines, replaced by what happens now. */
export function transcribe(script: string): string {
  let scene = new Scene('')
  const lines = script.split('\n').filter(line => !line.startsWith(' '))
  return lines
    .flatMap(line => {
      if (line === '' || line.startsWith('#')) return line
      const [name, members, durability] = line.split(' ')
      if (name !== 'group') return [line, ...scene.run(line)]
      scene = new Scene(members!, durability === 'os' ? 'os' : 'sync')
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
  constructor(members: string, durability: 'sync' | 'os' = 'sync') {
    const net = (this.#net = new ReplicaNet(members, {}, undefined, durability))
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
    return this.#output
  }

  readonly #commands: Readonly<Record<string, (...words: string[]) => unknown>> = {
    view: (live, slots) => this.#net.view(++this.#epoch, live.replace('live=', ''), slots.replace('slots=', '')),
    put: (store, key) => this.#net.write(store, key, '1'),
    pass: ms => this.#net.pass(Number(ms)),
    crash: store => this.#net.crash(store),
    detect: store => {
      for (const [name, crashed] of this.#net.foundCrashed) {
        crashed.add(id(store))
        this.#net.input(name, { kind: 'crashed' })
      }
    },
    close: store => (this.#net.closing.stores = new Set([...this.#net.closing.stores, id(store)])),
    slow: (stores = '') => (this.#net.unfit.stores = new Set(stores.split('').map(id))),
    lose: (kinds, from, to) => (this.#net.lost = of(kinds.replaceAll(',', ' '), from === '*' ? undefined : from, to)),
    heal: () => (this.#net.lost = () => false)
  }

  /** Records one step of a replica: its changes of state, and then its effects. */
  #record(store: string, effects: readonly Effect[]): void {
    const print = (text: string): void =>
      void this.#output.push(`${String(this.#net.now).padStart(6)} ${store}  ${text}`)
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
        print(`> client ${response.kind === 'error' ? response.code : response.kind}`)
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

function statesOf({ self, group, election, leader }: Replica): Record<string, string> {
  const { request, relief, leader: seen } = election.states
  return {
    group: group === undefined ? 'none' : `${group.members.join('')}, generation ${group.generation}`,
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

function detailsOf(message: GroupMessage): string {
  switch (message.kind) {
    case 'prepare':
    case 'leading':
      return ballotText(message.ballot)
    case 'promise':
      return `${ballotText(message.ballot)}, log ends at ${message.last.seq}`
    case 'refused':
      return `promised ${ballotText(message.promised)}`
    case 'transferLeader':
      return `seen ${ballotText(message.seen)}${message.releaseId > 0 ? ', asks for a release' : ''}`
    case 'append':
    case 'catchUp':
      return message.entries.map(({ seq, body }) => `[${seq} ${bodyText(body)}]`).join(' ')
    case 'appended':
      return `${message.seq}${message.unsynced === true ? ', unsynced' : ''}`
    case 'transferAck':
      return message.position < 0 ? 'no data' : String(message.position)
    case 'groupUpdate':
      return message.group.members.join('')
    default:
      return ''
  }
}
