import { getEventListeners } from 'node:events'
import { expect, test } from 'vitest'
import { unlessAborted } from '../../../../membership/environment/index.ts'

const EVENTS = ['resolve', 'reject', 'abort', 'timeout'] as const
const PAIRS = EVENTS.flatMap(first => EVENTS.filter(second => second !== first).map(second => [first, second] as const))

function startWait(handle: (event: string) => string, controller = new AbortController()) {
  const timers = new Set<() => void>()
  const clock = {
    setTimer(_ms: number, fire: () => void) {
      timers.add(fire)
      return () => void timers.delete(fire)
    }
  }
  const handled: string[] = []
  const handler = (event: string) => () => {
    handled.push(event)
    return handle(event)
  }
  const cause = {
    resolve() {},
    reject() {},
    abort: () => controller.abort(),
    timeout: () => timers.forEach(fire => fire())
  }
  const work = new Promise<string>((resolve, reject) => {
    cause.resolve = () => resolve('resolve')
    cause.reject = () => reject(new Error('reject'))
  })
  const { signal } = controller
  const outcome = unlessAborted(work, {
    signal,
    onAbort: handler('abort'),
    deadline: { clock, ms: 1, onTimeout: handler('timeout') }
  }).then(
    value => `returned ${value}`,
    (error: Error) => `threw ${error.message}`
  )
  return { cause, outcome, handled, leftovers: () => timers.size + getEventListeners(signal, 'abort').length }
}

const HANDLERS = {
  returned: (event: string) => event,
  threw: (event: string): string => {
    throw new Error(event)
  }
}

test.each(PAIRS)('%s decides the outcome, and a later %s changes nothing', async (first, second) => {
  for (const [how, handle] of Object.entries(HANDLERS)) {
    const { cause, outcome, handled, leftovers } = startWait(handle)
    expect(leftovers()).toBe(2)
    cause[first]()
    const isHandled = first === 'abort' || first === 'timeout'
    expect(await outcome).toBe(`${isHandled ? how : first === 'resolve' ? 'returned' : 'threw'} ${first}`)
    expect(leftovers()).toBe(0)
    cause[second]()
    await Promise.resolve()
    expect(handled).toEqual(isHandled ? [first] : [])
  }
})

test('a signal that is already aborted ends the wait', async () => {
  const controller = new AbortController()
  controller.abort()
  const { outcome, leftovers } = startWait(HANDLERS.threw, controller)
  expect(await outcome).toBe('threw abort')
  expect(leftovers()).toBe(0)
})

test("without a handler, an aborted wait rejects with the signal's reason", async () => {
  const controller = new AbortController()
  const wait = unlessAborted(new Promise(() => {}), { signal: controller.signal })
  controller.abort('because')
  await expect(wait).rejects.toBe('because')
})
