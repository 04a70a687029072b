/**
 * Maintains the tags in which a member announces its services (rule T1), its levels, its damage and that it is
 * leaving (rule C3), and proposes cluster changes (rule C1).
 *
 * Other members assign partitions to any member with such a tag, so a tag must not outlive its service. A single update
 * cannot guarantee that: each update replaces all of a member's tags, several services and the user's code all make
 * updates, and an update still takes effect after its caller has given up. So after every view change the actual tags
 * are compared with the wanted tags, and corrected.
 *
 * Owns its membership update in flight. It lives as long as the membership.
 */
import { type Membership, MembershipError } from '../../../../membership/index.ts'
import type { Metadata } from '../../../../membership/model/index.ts'
import { CHANGE_TAG } from '../../../protocol/cluster/cluster-change.ts'
import { LEAVE_TAG, STOP_TAG } from '../../../protocol/cluster/leave-tag.ts'
import { LEVELS_TAG, RECORDED_LEVEL_TAG } from '../../../protocol/cluster/levels.ts'
import { NODE_SERVICE_TAGS } from '../../../protocol/service/service-tags.ts'
import { REPORT_ONLY_TAG } from '../../../protocol/cluster/slow-status.ts'
import { EPOCH_TAG } from '../../replication/transfer/next-group.ts'
import { DAMAGED_TAG } from '../../scrub/replacement.ts'

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- its state may be anything
type TaggedMembership = Pick<Membership<any>, 'self' | 'update' | 'on'>
type Tags = Metadata['tags']

const NODE_TAGS: readonly string[] = Object.freeze([
  CHANGE_TAG,
  DAMAGED_TAG,
  EPOCH_TAG,
  LEAVE_TAG,
  LEVELS_TAG,
  RECORDED_LEVEL_TAG,
  REPORT_ONLY_TAG,
  STOP_TAG
])

/** Removes the tags that a node maintains itself, so that a program can pass a node's current tags back to `update`. */
export const withoutNodeTags = (tags: Tags): Tags =>
  Object.fromEntries(
    Object.entries(tags).filter(([name]) => !name.startsWith(NODE_SERVICE_TAGS) && !NODE_TAGS.includes(name))
  )

const known = new WeakMap<TaggedMembership, MemberTags>()

export class MemberTags {
  readonly #membership: TaggedMembership
  /** The wanted value of each service tag; undefined if the service has stopped. Other tags are not touched. */
  readonly #wanted = new Map<string, string | undefined>()
  /** The user's tags from the latest `update` call, while it is in flight. */
  #replacement: Tags | undefined
  #updating: Promise<void> | undefined

  /** Returns the single instance for a membership. */
  static of(membership: TaggedMembership): MemberTags {
    let tags = known.get(membership)
    if (tags === undefined) known.set(membership, (tags = new MemberTags(membership)))
    return tags
  }

  private constructor(membership: TaggedMembership) {
    this.#membership = membership
    membership.on('view-change', () => {
      this.#settleLater()
    })
  }

  /**
   * Sets a tag, and resolves when the cluster has agreed. If this process is not currently a member, resolves anyway
   * and sets the tag after the next join.
   * @throws {MembershipError} MEMBERSHIP_CLOSED; MEMBERSHIP_INVALID_OPTIONS if there are too many tags
   */
  async set(name: string, value: string): Promise<void> {
    this.#wanted.set(name, value)
    try {
      await this.#settle()
    } catch (error) {
      if (
        !(
          error instanceof MembershipError &&
          (error.code === 'MEMBERSHIP_NOT_STARTED' || error.code === 'MEMBERSHIP_REMOVED')
        )
      )
        throw error
    }
  }

  /**
   * Sets or removes a tag in the same view change as `change`, and resolves when the cluster has agreed.
   * @throws {MembershipError} the errors of `Membership.update`
   */
  setWith(name: string, value: string | undefined, change: Partial<Omit<Metadata, 'tags'>>): Promise<void> {
    this.#wanted.set(name, value)
    return this.#membership.update({ ...change, tags: this.requested })
  }

  /** The tags that this member has once its pending updates are agreed. An update must not go back to older ones. */
  get requested(): Tags {
    return this.#withWanted(this.#replacement ?? this.#membership.self.metadata.tags)
  }

  /** Sets or removes a tag in the background. */
  setLater(name: string, value: string | undefined): void {
    this.#wanted.set(name, value)
    this.#settleLater()
  }

  /**
   * Like `Membership.update`, but preserves the service tags. Concurrent updates for services preserve `change.tags` in
   * turn.
   */
  async update(change: Partial<Metadata> & { readonly tags: Tags }): Promise<void> {
    const tags = (this.#replacement = { ...change.tags })
    try {
      await this.#membership.update({ ...change, tags: this.#withWanted(tags) })
    } finally {
      if (this.#replacement === tags) this.#replacement = undefined
    }
  }

  #withWanted(tags: Tags): Tags {
    const all = Object.entries({ ...tags, ...Object.fromEntries(this.#wanted) })
    return Object.fromEntries(all.filter((tag): tag is [string, string] => tag[1] !== undefined))
  }

  get #isSettled(): boolean {
    return [...this.#wanted].every(([name, value]) => this.#membership.self.metadata.tags[name] === value)
  }

  #settle(): Promise<void> {
    if (this.#updating === undefined && !this.#isSettled) this.#updating = this.#update()
    return this.#updating ?? Promise.resolve()
  }

  #settleLater(): void {
    this.#settle().catch(() => {
      // This process is not a member. If it rejoins, the view change triggers another attempt.
    })
  }

  async #update(): Promise<void> {
    try {
      do await this.#membership.update({ tags: this.requested })
      while (!this.#isSettled)
    } finally {
      this.#updating = undefined
    }
  }
}
