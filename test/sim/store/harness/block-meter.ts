/** Counts how writes reach the followers of all nodes in this process: as runs of blocks, or in appends. */
import { onTestFinished, vi } from 'vitest'
import { BlockReceiver } from '../../../../store/server/plane/block-receiver.ts'
import { FollowerLane } from '../../../../store/server/plane/follower-lane.ts'
import { Follower } from '../../../../store/server/replication/follower.ts'

export interface BlockCounts {
  /** The blocks that nodes received. */
  readonly blocks: number
  /** The runs that followers logged with their block, and the runs that they passed on as appends. */
  readonly logged: number
  readonly declined: number
  /** The appends with writes that followers handled. */
  readonly appends: number
}

/** Starts counting until the test ends. The result returns the counts since its last call. */
export function meterBlocks(): () => BlockCounts {
  const receive = vi.spyOn(BlockReceiver.prototype, 'receive')
  const appendRun = vi.spyOn(FollowerLane.prototype, 'appendRun')
  const openFor = vi.spyOn(Follower.prototype, 'openFor')
  const append = vi.spyOn(Follower.prototype, 'append')
  const spies = [receive, appendRun, openFor, append]
  onTestFinished(() => {
    for (const spy of spies) spy.mockRestore()
  })
  return () => {
    const counts = {
      blocks: receive.mock.calls.length,
      logged: appendRun.mock.calls.length,
      declined: openFor.mock.results.filter(({ value }) => value === false).length,
      appends: append.mock.calls.filter(([, , { entries }]) => entries.some(({ body }) => body.kind === 'write')).length
    }
    for (const spy of spies) spy.mockClear()
    return counts
  }
}
