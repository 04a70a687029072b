/**
 * What this node knows about the current process of one member, beyond the fact that it is in the configuration.
 *
 * Pure.
 */
import type { Address, LinkEvent } from '../../../../membership/environment/index.ts'
import type { StoreId } from '../../../../membership/model/index.ts'

/** An `exited` or `vanished` process counts as crashed. */
export type ProcessState = 'running' | 'disconnected' | 'exited' | 'vanished'

/** An event of the link, any message (`heard`), or a check that has confirmed a caller's report (`silent`). */
export type Evidence = LinkEvent['kind'] | 'heard' | 'silent'

/**
 * A closed connection may be reopened, and a refusal may come from a firewall, so only both together show an exit.
 * Further refusals are no new crash, or two live stores that refuse each other would depose each other forever.
 */
export const TRANSITIONS: Readonly<Record<ProcessState, Partial<Record<Evidence, ProcessState>>>> = {
  running: { closed: 'disconnected', silent: 'vanished' },
  disconnected: { opened: 'running', refused: 'exited', silent: 'exited' },
  exited: { opened: 'running' },
  vanished: { opened: 'running', heard: 'running', closed: 'exited' }
}

/** Why a peer should not lead. One that was removed too often is `unaware` until it announces its probation. */
export interface Unfitness {
  readonly state: 'slow' | 'probation' | 'unaware'
  readonly until: number
}

/**
 * Whether the process responds to this node. Messages that it sends unasked do not count, because a link may lose only
 * one direction. A `doubted` or `broken` path is probed until one response makes it `open` again.
 */
export type PathState = 'open' | 'doubted' | 'broken'

/** The node or the client that got no response from a store. */
export type Reporter = Address | 'client'

export interface Probe {
  readonly request: number
  readonly sentAt: number
  readonly then: (delayMs: number) => void
}

export class Peer {
  readonly incarnation: number
  process: ProcessState = 'running'
  unfit: Unfitness | undefined
  path: PathState = 'open'
  /** The incarnation in the store's latest close notice. A notice may arrive before the view that has its sender. */
  notice: number
  /** True if this node is closing and the store is disconnected, so that none of its processes can take over. */
  isWrittenOff: boolean
  heardAt: number
  /** When a check last found the process silent. */
  silentAt = -Infinity
  /** The round trips of the latest probes, oldest first. */
  readonly roundTrips: number[] = []
  /** The probes that await a response, oldest first. */
  readonly probes: Probe[] = []
  /** The check in progress: its callbacks, and the callers that have reported the store since its latest step. */
  check: { readonly onSilent: Set<(store: StoreId) => void>; readonly reporters: Set<Reporter> } | undefined

  /** @param earlier the record of the process that this one replaces within a single view change */
  constructor(now: number, incarnation: number, earlier?: Peer) {
    this.incarnation = incarnation
    this.heardAt = now
    this.notice = earlier?.notice ?? -Infinity
    this.isWrittenOff = earlier?.isWrittenOff ?? false
  }

  /** Unlike a lost connection, an `announced` close shows that the node was stopped on purpose. */
  get closing(): 'no' | 'announced' | 'presumed' {
    return this.notice >= this.incarnation ? 'announced' : this.isWrittenOff ? 'presumed' : 'no'
  }
}

/** How a process has ended: with a notice, with closed connections, or without any sign. */
export type Ending = 'closed' | 'crashed' | 'vanished'
