/** Every long-lived operation of a client, against every way to lose a real cluster for good or for a moment. */
import { once } from 'node:events'
import { join } from 'node:path'
import { describe, test, type TestContext } from 'vitest'
import { type Client, type ConnectOptions, createSecret, type NodeOptions } from '../../../../../store/index.ts'
import { eventually, SecuredCluster } from '../../server/access/cluster.ts'
import { watch } from '../fixture.ts'

const HOUR_MS = 3_600_000
/** A lockout takes this long, and so may the operations that prepare a test. */
const DEADLINE_MS = 6000

class Scene {
  readonly cluster = new SecuredCluster()
  readonly token = this.cluster.token('app', { admin: true })
  readonly #directory = join(this.cluster.folder, 'first')

  static async start({ onTestFinished }: TestContext): Promise<Scene> {
    const scene = new Scene()
    onTestFinished(() => scene.cluster.close())
    await scene.cluster.form(1, { directory: scene.#directory })
    return scene
  }

  connect(token: ConnectOptions['token'] = this.token): Promise<Client> {
    return this.cluster.connect({ token, deadlineMs: DEADLINE_MS })
  }

  /** Replaces the node with one at the same address: by default, with the same data. */
  async restart(options: Partial<NodeOptions> = { directory: this.#directory }): Promise<void> {
    const node = this.cluster.nodes.pop()!
    const listen = node.address
    await node.kill()
    await this.cluster.form(1, { listen, ...options })
  }

  async revoke(): Promise<void> {
    await this.cluster.nodes[0]!.configure({ kind: 'revoke', name: 'app' })
  }
}

/** Starts the operations. Each promise settles only when its operation has ended, or the key `done` was written. */
async function startOperations(db: Client) {
  await db.put('key', 'value')
  const follow = async (events: AsyncIterable<{ type: string; key?: string }>): Promise<void> => {
    for await (const { key } of events) if (key === 'done') return
  }
  const held = await db.lock('lock', { ttlMs: HOUR_MS })
  const leader = await db.elect('election', { ttlMs: HOUR_MS })
  const lost = async ({ signal }: typeof held): Promise<void> => {
    await once(signal, 'abort')
    const { cause } = signal.reason as Error
    if (cause !== undefined) throw cause
  }
  const plain = await db.watch('').ready()
  const stopJob = new AbortController()
  const operations = {
    watch: watch(follow(plain)),
    initial: watch(follow(await db.watch('', { initial: true }).ready())),
    resumed: watch(follow(await db.watch('', { since: plain.cursor }).ready())),
    held: watch(lost(held)),
    leader: watch(lost(leader)),
    waiter: watch(db.lock('lock')),
    candidate: watch(db.elect('election')),
    job: watch(db.oncePer('job', 24 * HOUR_MS, () => {}, { signal: stopJob.signal }))
  }
  const finish = async (): Promise<void> => {
    stopJob.abort()
    await Promise.all([db.put('done', ''), held.release(), leader.release()])
  }
  return { operations, finish }
}

describe.concurrent('a permanent failure ends every operation with its error', () => {
  const rebuild = (scene: Scene): Promise<void> => scene.restart({})
  const replace = async (scene: Scene): Promise<void> => {
    await scene.cluster.nodes[0]!.close()
    await rebuild(scene)
  }
  const changeSecret = (scene: Scene): Promise<void> =>
    scene.restart({ secretFile: scene.cluster.write('other', createSecret()) })
  const revoke = (scene: Scene): Promise<void> => scene.revoke()
  const fixed = (scene: Scene): Promise<Client> => scene.connect()
  const renewing = (scene: Scene): Promise<Client> => scene.connect(() => scene.token)
  const embedded = (scene: Scene): Promise<Client> => scene.cluster.nodes[0]!.connect({ deadlineMs: DEADLINE_MS })

  test.for([
    ['the cluster is rebuilt', fixed, rebuild, 'STORE_WRONG_CLUSTER'],
    ['the secret is replaced', fixed, changeSecret, 'STORE_UNAUTHENTICATED'],
    ['the token is revoked', fixed, revoke, 'STORE_UNAUTHENTICATED'],
    ['a function keeps returning a revoked token', renewing, revoke, 'STORE_UNAUTHENTICATED'],
    [
      'the node of an embedded client is closed, and replaced by a new cluster',
      embedded,
      replace,
      'STORE_WRONG_CLUSTER'
    ]
  ] as const)('%s', async ([, connect, fail, code], context) => {
    const scene = await Scene.start(context)
    const db = await connect(scene)
    context.onTestFinished(() => db.close())
    const { operations } = await startOperations(db)
    const [iterator, snapshot] = [db.keys(), db.snapshot()]
    await snapshot.ready()
    await fail(scene)
    await eventually(() => {
      const codes = Object.entries(operations).map(([name, { error }]) => [name, (error as { code?: string })?.code])
      context.expect(codes).toEqual(Object.keys(operations).map(name => [name, code]))
    })
    const reads = await Promise.allSettled([iterator.next(), db.get('key', { snapshot }), db.elected('election')])
    context.expect(reads).toMatchObject(reads.map(() => ({ status: 'rejected', reason: { definite: true } })))
  })
})

describe.concurrent('a passing failure ends no operation', () => {
  test('the node of an embedded client is closed for longer than the deadline, and started again', async context => {
    const scene = await Scene.start(context)
    const db = await scene.cluster.nodes[0]!.connect({ deadlineMs: DEADLINE_MS })
    context.onTestFinished(() => db.close())
    const { operations, finish } = await startOperations(db)
    await scene.cluster.nodes[0]!.close()
    await eventually(() => context.expect(scene.cluster.lines.join()).toContain('close the client to end them'))
    await scene.restart()
    context.expect(await db.get('key', { deadlineMs: HOUR_MS })).toBe('value')
    const states = (): unknown[] => Object.values(operations).map(({ state, error }) => error ?? state)
    context.expect(new Set(states())).toEqual(new Set(['pending']))
    await finish()
    await eventually(() => context.expect(new Set(states())).toEqual(new Set(['done'])))
  })

  const throws = (): string => {
    throw new Error('the vault is sealed')
  }
  test.for([
    ['the token function throws once', throws],
    ['the token function returns nothing once', (): string => ''],
    [
      'the token function returns a refused token once',
      (scene: Scene) => scene.cluster.token('app', { admin: true }, createSecret())
    ]
  ] as const)('%s', async ([, badToken], context) => {
    const scene = await Scene.start(context)
    let calls = 0
    const db = await scene.connect(() => (++calls === 2 ? badToken(scene) : scene.token))
    const { operations, finish } = await startOperations(db)
    await scene.restart()
    context.expect(await db.get('key', { deadlineMs: HOUR_MS })).toBe('value')
    context.expect(calls).toBeGreaterThan(2)
    const states = (): unknown[] => Object.values(operations).map(({ state, error }) => error ?? state)
    context.expect(new Set(states())).toEqual(new Set(['pending']))
    await finish()
    await eventually(() => context.expect(new Set(states())).toEqual(new Set(['done'])))
  })
})
