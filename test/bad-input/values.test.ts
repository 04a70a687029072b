/** What a decoded value costs depends on its size, and not on the numbers in it. Each test has a process with a small heap. */
import { execFile } from 'node:child_process'
import { resolve } from 'node:path'
import { promisify } from 'node:util'
import { expect, onTestFinished, test } from 'vitest'
import { seedsToRun } from '../effort.ts'
import { ifExtended } from '../extended.ts'
import { Nodes } from './nodes.ts'
import type { FuzzResult } from './value-fuzzer.ts'

const MIB = 1024 * 1024

async function runWithSmallHeap(program: string, args: readonly string[]): Promise<unknown[]> {
  const stop = new AbortController()
  onTestFinished(() => stop.abort())
  const words = ['--max-old-space-size=200', '--expose-gc', resolve('dist/test/bad-input', program), ...args]
  const { stdout } = await promisify(execFile)(process.execPath, words, { signal: stop.signal, maxBuffer: 64 * MIB })
  return stdout
    .trim()
    .split('\n')
    .map(line => JSON.parse(line) as unknown)
}

test('random values take at most 200 bytes for each value in them, and bounded time and output', async () => {
  const seeds = seedsToRun(ifExtended(60, 15))
  const results = (await runWithSmallHeap('value-fuzzer.js', seeds.map(String))) as FuzzResult[]
  expect(results.map(({ seed }) => seed)).toEqual(seeds)
  const isCostly = ({ bytes, values, heapBytes, outputBytes, cpuMs }: FuzzResult): boolean =>
    heapBytes > 200 * values + 2 * bytes + MIB / 2 || outputBytes > 10 * bytes + 24 * MIB || cpuMs > 20_000
  expect(results.filter(isCostly)).toEqual([])
  expect(results.filter(({ isValid }) => isValid).length).toBeGreaterThanOrEqual(Math.floor(seeds.length / 3))
})

test('sparse arrays and numbered properties pass through commands, jobs, services, HTTP and the CLI', async () => {
  const nodes = await Nodes.create()
  onTestFinished(() => nodes.close())
  const summary = [30_000_000, 'seven', { 1000: 1 }]
  expect(await runWithSmallHeap('value-program.js', [nodes.directory()])).toEqual([
    {
      command: summary,
      saved: 'a value has at most 8388608 bytes, this one far more',
      thrown: 'a list',
      http: [[null, null, 'x'], { 4000000000: 'x', length: 4_000_000_001 }],
      cli: { 7: 'seven', length: 30_000_000 },
      job: summary,
      service: summary
    }
  ])
})
