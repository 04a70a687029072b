/**
 * Failure detectors with a lifecycle, for detectors that own a resource such as a thread or a socket.
 *
 * A node handles every detector in this form. `startable` wraps a plain `DetectorFactory` in it.
 *
 * Pure.
 */
import type { DetectorFactory } from '../../../../membership/index.ts'

/**
 * A failure detector that has to be started and closed, such as `StandIn`. The node calls `start`, reads `tags`, calls
 * `detector` once, and calls `close` when it shuts down.
 */
export interface StartableDetector {
  /**
   * Called during the node's start, once its transport is listening. If it rejects, the node's start fails with the
   * same error.
   */
  start(): Promise<void>
  /** Called when the node closes, even if `start` was never called. */
  close(): Promise<void>
  /**
   * Tags to add to the node's metadata, for example to tell the detectors on other nodes how to reach this detector.
   * @default none
   */
  readonly tags?: Readonly<Record<string, string>>
  /**
   * Returns the factory that creates a detector for each monitored member.
   * @param usual the factory that the node would use otherwise. You can wrap its detectors.
   */
  detector(usual: DetectorFactory): DetectorFactory
}

const nothing = (): Promise<void> => Promise.resolve()

/** Converts any detector plugin, or the absence of a plugin, to a `StartableDetector`. */
export function startable(detector: DetectorFactory | StartableDetector | undefined): StartableDetector {
  if (detector !== undefined && typeof detector !== 'function') return detector
  return { start: nothing, close: nothing, detector: usual => detector ?? usual }
}

/**
 * Combines two detectors: `outer` wraps the detectors that `inner` creates. Both are started, and both add their tags.
 */
export function wrapDetector(outer: StartableDetector, inner: StartableDetector): StartableDetector {
  return {
    start: async () => {
      await inner.start()
      await outer.start()
    },
    close: async () => {
      await Promise.all([outer.close(), inner.close()])
    },
    get tags() {
      return { ...inner.tags, ...outer.tags }
    },
    detector: usual => outer.detector(inner.detector(usual))
  }
}
