/**
 * Bounds what a node's thread posts to a host that does not read it. The node never waits for the host.
 *
 * Each topic has a window of unacknowledged notices, so that debug lines cannot displace an error or an event. Beyond
 * the window only the newest notice is kept, and it follows with the number of those that it replaced.
 *
 * Pure.
 */
import type { Notice } from './messages.ts'

/** The window of each log level, and of each other topic. A view change includes the whole placement. */
export const NOTICES_MAX = Object.freeze({ logLines: 2048, events: 64 })

type Post = (notice: Notice, skipped: number) => void

export class NoticeWindow {
  readonly #post: Post
  readonly #unacknowledged = new Map<Notice['topic'], number>()
  /** Invariant: a topic is held only while its window is full. */
  readonly #held = new Map<Notice['topic'], Parameters<Post>>()

  constructor(post: Post) {
    this.#post = post
  }

  offer(notice: Notice): void {
    const { topic } = notice
    const count = this.#unacknowledged.get(topic) ?? 0
    if (count < ('message' in notice ? NOTICES_MAX.logLines : NOTICES_MAX.events)) {
      this.#post(notice, 0)
      this.#unacknowledged.set(topic, count + 1)
    } else {
      const [, skipped = -1] = this.#held.get(topic) ?? []
      this.#held.set(topic, [notice, skipped + 1])
    }
  }

  acknowledge(topic: Notice['topic']): void {
    const held = this.#held.get(topic)
    this.#held.delete(topic)
    if (held === undefined) this.#unacknowledged.set(topic, this.#unacknowledged.get(topic)! - 1)
    else this.#post(...held)
  }

  /** Posts what is held, before the thread ends. */
  flush(): void {
    for (const topic of this.#held.keys()) this.acknowledge(topic)
  }
}
