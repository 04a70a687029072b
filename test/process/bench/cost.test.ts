/** Runs the cost meter in a copy of this checkout, as CI does, before and after the copy gets an extra cost. */
import { spawnSync } from 'node:child_process'
import { appendFileSync, cpSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { THIS_CHECKOUT } from '../../bench/compare/checkout.ts'

/** Copies the value of each loaded record five times, and loops over its bytes. */
const EXTRA_COST = `
import { Client as CostlyClient } from './client/index.js'
const { batch } = CostlyClient.prototype
CostlyClient.prototype.batch = function (operations, options) {
  for (const { value } of operations) {
    for (let left = 5; left > 0; left--) Buffer.from(value)
    value.forEach(() => {})
  }
  return batch.call(this, operations, options)
}
`

interface Row {
  readonly table: string
  readonly checkout?: string
  readonly copiedBytes?: number
  readonly failure?: string
}

function copyCheckout(): string {
  const root = mkdtempSync(join(tmpdir(), 'coterie-copy-'))
  onTestFinished(() => rmSync(root, { recursive: true, force: true }))
  for (const path of ['dist', 'package.json', 'test/bench/cost/baseline.json'])
    cpSync(join(THIS_CHECKOUT, path), join(root, path), { recursive: true })
  symlinkSync(join(THIS_CHECKOUT, 'node_modules'), join(root, 'node_modules'), 'junction')
  return root
}

function meter(root: string, ...options: string[]): { status: number | null; rows: Row[] } {
  const command = [join(root, 'dist/test/bench/main.js'), 'cost', '--only', 'load', '--json', ...options]
  const { status, stdout, stderr } = spawnSync(process.execPath, command, { encoding: 'utf8' })
  expect(stderr).toBe('measuring load\n')
  return { status, rows: (JSON.parse(stdout) as { rows: Row[] }).rows }
}

test('counts repeat exactly in another directory, and an extra cost fails the check', () => {
  const root = copyCheckout()
  const [recorded] = meter(root, '--record').rows

  const same = meter(root, '--check', '--against', THIS_CHECKOUT)
  expect(same).toEqual({
    status: 0,
    rows: [recorded, { ...recorded, checkout: THIS_CHECKOUT, blocksRatio: 1, copiedRatio: 1 }]
  })

  appendFileSync(join(root, 'dist/store/index.js'), EXTRA_COST)
  const { status, rows } = meter(root, '--check')
  const [counts, ...failures] = rows
  expect(status).toBe(1)
  expect(counts!.copiedBytes).toBeCloseTo(recorded!.copiedBytes! + 5000)
  expect(failures.map(({ failure }) => failure!.split(' ')[0])).toEqual(['blocks', 'copiedBytes'])
})
