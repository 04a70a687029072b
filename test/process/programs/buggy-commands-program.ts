/**
 * A node with buggy commands, embedded in an application that exits on uncaught errors. Prints its address, and its log
 * on standard error. The argument `no-handlers` leaves uncaught errors to Node.js. SIGUSR2 makes the application itself
 * throw.
 */
import { EventEmitter } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Commands, startNode } from '../../../store/index.ts'

const outside = new EventEmitter()
setInterval(() => outside.emit('tick'), 5)
const hang = (): Promise<never> => new Promise(() => {})

const commands: Commands = {
  forgetsAwait: store => {
    ;['{t}a', '{t}b'].forEach(async key => {
      store.put(key, (await store.get(key)) ?? 'new')
    })
  },
  forgetsAwaitOfCachedRead: async store => {
    await store.get('{t}a')
    ;['{t}a'].forEach(async key => {
      store.put(key, (await store.get(key)) ?? 'new')
    })
  },
  putsUndefinedInTask: async store => {
    ;['{t}a'].forEach(async key => {
      store.put(key, await store.get(key))
    })
    await hang()
  },
  throwsInTask: store => {
    void store.get('{t}a').then(value => value!.length)
  },
  readsInvalidKeyInTask: async store => {
    void store.get(5 as never)
    await hang()
  },
  putsInvalidKeyInListener: async store => {
    outside.once('tick', () => {
      store.put(5 as never, 'x')
    })
    await hang()
  },
  throwsInTimer: async () => {
    setTimeout(() => {
      throw new RangeError('in a timer')
    })
    await hang()
  },
  throwsNoError: () => {
    throw Object.create(null)
  },
  loopsOverReads: async store => {
    for (;;) await store.get('{t}a')
  },
  loopsOverWrites: store => {
    for (;;) store.put('{t}a', 'x')
  },
  retriesForEver: async store => {
    for (;;) await store.get('{t}a').catch(() => {})
  },
  leavesReadUnused: store => {
    void store.get('{t}unused')
    return 'done'
  },
  catchesStoreError: async store => await store.get(5 as never).catch(() => 'done'),
  actsLate: store => {
    setTimeout(() => {
      store.put('{t}a', 'late')
      store.del('{t}a')
      void store.get('{t}a').then(() => {
        process.exit(4)
      })
    })
    store.signal.addEventListener('abort', () => {
      throw new Error('in a listener')
    })
    void sleep(60_000, undefined, { signal: store.signal })
    return 'done'
  },
  waitsForTimers: async () => await sleep(1, 'done')
}

if (process.argv[3] !== 'no-handlers') {
  process.on('uncaughtException', () => process.exit(3))
  process.on('unhandledRejection', () => process.exit(3))
}
process.on('SIGUSR2', () => {
  void Promise.reject(new Error('a bug of the application'))
})
process.stdin.resume().on('end', () => process.exit())
const node = await startNode(
  {
    directory: process.argv[2]!,
    listen: '127.0.0.1:0',
    found: true,
    partitions: 1,
    commandTimeoutMs: 500,
    http: false
  },
  { commands }
)
console.log(node.address)
