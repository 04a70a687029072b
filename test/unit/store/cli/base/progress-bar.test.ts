/** Tests when progress is drawn, printed and erased. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import type { Terminal } from '../../../../../store/cli/base/command.ts'
import { changePrinter, fitLine, ProgressBar } from '../../../../../store/cli/base/progress-bar.ts'

let output: string[]

const log = { error: (line: string) => void output.push(`line: ${line}`) } as Terminal
const tty: Terminal = { ...log, statusLine: text => output.push(`status: ${text(80)}`) }

beforeEach(() => {
  output = []
  vi.useFakeTimers()
})

afterEach(() => {
  vi.useRealTimers()
})

test('on a terminal, draws the latest text, and erases it before a line and at the end', () => {
  const bar = new ProgressBar(tty, 1000)
  bar.show(() => 'first')
  bar.show(columns => `second in ${columns}`)
  vi.advanceTimersToNextTimer()
  bar.print('note')
  bar.close()
  expect(output).toEqual(['status: second in 80', 'status: ', 'line: note', 'status: '])
  expect(vi.getTimerCount()).toBe(0)
})

test('leaves the terminal alone if it has nothing to show', () => {
  new ProgressBar(tty).close()
  expect([output, vi.getTimerCount()]).toEqual([[], 0])
})

test('without a terminal, prints an occasional line without a bar, if it is asked to', () => {
  const bars = [new ProgressBar(log, 1000), new ProgressBar(log)]
  for (let step = 1; step <= 5; step++) {
    vi.advanceTimersByTime(500)
    for (const bar of bars) bar.show(columns => fitLine(`step ${step}`, columns, step / 5))
  }
  expect(output).toEqual(['line: step 2', 'line: step 4'])
})

test('a command that polls prints its lines only when one of them has changed', () => {
  const print = changePrinter(log)
  for (const left of ['2', '2', '1']) print(['a', left])
  expect(output).toEqual(['line: a', 'line: 2', 'line: a', 'line: 1'])
})
