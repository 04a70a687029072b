/** The compiler checks these tests: programs build the contexts of a service themselves, to test their functions. */
import { expect, expectTypeOf, test } from 'vitest'
import { createService, type ServiceNode } from '../../../store/service/create-service.ts'
import type { AcquireContext, ReleaseContext, ServiceCall, ServiceOptions } from '../../../store/service/options.ts'
import type { Service } from '../../../store/service/service.ts'

test('a context needs only its required fields', () => {
  const ownership = { token: 1, signal: new AbortController().signal }
  const acquiring: AcquireContext = { ...ownership, from: undefined, state: 1 }
  const calling: ServiceCall<number> = { ...ownership, key: 'key', held: 2 }
  const releasing: ReleaseContext<number> = { ...ownership, held: 3, to: undefined }
  const options: ServiceOptions<number, number, number> = {
    name: 'sums',
    acquire: (_partition, { state }) => state as number,
    call: (add, { held }) => held + add,
    release: (_partition, { held }) => held
  }
  expect([options.acquire(0, acquiring), options.call!(0, calling), options.release!(0, releasing)]).toEqual([1, 2, 3])
  const start = (node: ServiceNode) => createService(node, options)
  expectTypeOf(start).returns.resolves.toEqualTypeOf<Service<number, number, number>>()
})

test('an inline handler always has a partition', () => {
  const start = (node: ServiceNode) =>
    createService(node, { name: 'sums', acquire: () => 'held', call: (_add: number, { partition }) => partition })
  expectTypeOf(start).returns.resolves.toEqualTypeOf<Service<string, number, number>>()
})
