/**
 * The messages with which 0.7.0 moves a partition of a service with the option `data`. A node that has just been
 * upgraded can still receive them, and ignores them. They can be deleted with level 5.
 *
 * Pure.
 */
import { wire } from '../../../membership/base/index.ts'
import { SERVICE_LIMITS } from './service-limits.ts'

const { natural, object } = wire

const request = { move: natural(), attempt: natural() }

export const MoveMessage = wire.union({
  frame: object({
    ...request,
    number: natural(),
    chunks: wire.list(wire.bytes(SERVICE_LIMITS.callBytesMax), 4096),
    isLast: wire.boolean
  }),
  probe: object(request),
  progress: object({
    ...request,
    received: natural(),
    taken: natural(),
    chunks: natural(),
    error: wire.nullable(wire.text(1000))
  }),
  ended: object({ move: natural() })
})
