/** Which partition coordinates a transaction. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { TransactionStep } from '../../../../store/protocol/client-messages.ts'
import { LARGE_TRANSACTION_BYTES, splitTransaction } from '../../../../store/protocol/transaction-parts.ts'

const PARTITIONS = 1024
const LARGE = LARGE_TRANSACTION_BYTES

const keyOf = (tag: string, bytes: number): Buffer => Buffer.from(`{${tag}}`.padEnd(bytes, 'x'))
const del = (tag: string, bytes: number): TransactionStep => ({ kind: 'del', key: keyOf(tag, bytes) })
const check = (tag: string, bytes: number): TransactionStep => ({ kind: 'check', key: keyOf(tag, bytes), ifVersion: 1 })

test.each([
  ['the only partition that is written', [check('a', 30), del('b', 5), check('c', 20)], 'bac'],
  ['the same, however large the whole is', [check('a', LARGE - 1), del('b', LARGE - 2)], 'ba'],
  ['a large part of checks, which a participant would have to log', [del('b', 5), check('a', LARGE)], 'ab'],
  ['the largest, if several are written', [del('b', 5), del('c', 6), check('a', 30)], 'acb'],
  ['the largest, if none is written', [check('a', 5), check('b', 6)], 'ba']
])('the home is %s', (_, steps, tags) => {
  expect(splitTransaction(steps, PARTITIONS).map(({ partition }) => partition)).toEqual(
    Array.from(tags, tag => partitionOf(keyOf(tag, 0), PARTITIONS))
  )
})
