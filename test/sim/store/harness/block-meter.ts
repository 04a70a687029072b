/** Counts how writes reach the followers of all nodes in this process: as runs of blocks, or in appends. */
import { onTestFinished, vi } from 'vitest'
import { BlockReceiver } from '../../../../store/server/partitions/block-receiver.ts'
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
  const appendRun = vi.spyOn(Follower.prototype, 'appendRun')
  const append = vi.spyOn(Follower.prototype, 'append')
  const spies = [receive, appendRun, append]
  onTestFinished(() => {
    for (const spy of spies) spy.mockRestore()
  })
  return () => {
    const logged = appendRun.mock.results.filter(({ value }) => value === true).length
    const counts = {
      blocks: receive.mock.calls.length,
      logged,
      declined: appendRun.mock.calls.length - logged,
      appends: append.mock.calls.filter(([, , { entries }]) => entries.some(({ body }) => body.kind === 'write')).length
    }
    for (const spy of spies) spy.mockClear()
    return counts
  }
}
