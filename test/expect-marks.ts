/** Lets a test state which rare branches it exists for, so that it fails once it no longer gets there. */
import { expect, onTestFinished } from 'vitest'
import type { Mark } from '../store/server/replication/protocol/marks.ts'
import { HAS_USUAL_SEEDS } from './effort.ts'
import { MarkRecorder } from './marks.ts'

/** Fails the running test unless it reaches all of these marks between this call and its end. Other seeds need not. */
export function expectMarks(...marks: readonly Mark[]): void {
  if (!HAS_USUAL_SEEDS) return
  const recorder = new MarkRecorder()
  onTestFinished(() => {
    recorder[Symbol.dispose]()
    expect(
      marks.filter(mark => !recorder.reached.has(mark)),
      'marks that were not reached'
    ).toEqual([])
  })
}
