/** Which partition coordinates a transaction. */
import { expect, test } from 'vitest'
import { partitionOf } from '../../../../ring/index.ts'
import type { TransactionStep } from '../../../../store/protocol/client-messages.ts'
import { splitTransaction } from '../../../../store/protocol/transaction-parts.ts'

const PARTITIONS = 1024

const keyOf = (tag: string, bytes: number): Buffer => Buffer.from(`{${tag}}`.padEnd(bytes, 'x'))
const del = (tag: string, bytes: number): TransactionStep => ({ kind: 'del', key: keyOf(tag, bytes) })
const check = (tag: string, bytes: number): TransactionStep => ({ kind: 'check', key: keyOf(tag, bytes), ifVersion: 1 })

test.each([
  ['the largest, although another is the only one written', [check('a', 30), del('b', 5), check('c', 20)], 'acb'],
  ['the largest, which is the only one written', [check('a', 30), del('b', 31)], 'ba'],
  ['the largest, if several are written', [del('b', 5), del('c', 6), check('a', 30)], 'acb'],
  ['the largest, if none is written', [check('a', 5), check('b', 6)], 'ba']
])('the home is %s', (_, steps, tags) => {
  expect(splitTransaction(steps, PARTITIONS).map(({ partition }) => partition)).toEqual(
    Array.from(tags, tag => partitionOf(keyOf(tag, 0), PARTITIONS))
  )
})
