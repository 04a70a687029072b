/** The option `dev`: one node that is healthy on its own, and grows into an ordinary cluster. */
import { expect, test } from 'vitest'
import { resolveOptions } from '../../../../../../membership/model/options.ts'
import { nextStep } from '../../../../../../store/cli/base/advice.ts'
import { silentLog } from '../../../../../../membership/index.ts'
import { nodeVariables } from '../../../../../../store/cli/options/variables.ts'
import { resolveNodeOptions } from '../../../../../../store/server/node/setup/options.ts'
import { createTestWorld } from '../../../../../../store/testing/index.ts'

/** Overrides what a test world would fill in. */
const DEV = { dev: true, found: false, seeds: [] }
const UNSET = { partitions: undefined }

test('a development node restarts, and gets three replicas when two nodes join', async () => {
  const world = createTestWorld(1)
  const warned: unknown[] = []
  const log = { ...silentLog, warn: ({ option }: { option?: unknown }) => void warned.push(option) }
  await world.run(async () => {
    await world.startNode('a', DEV, { log })
    const db = await world.connect()
    await db.put('guest', 'ada')
    world.crash('a')
    await world.startNode('a', DEV, { log })
    expect(await db.waitFor('balanced')).toMatchObject({
      summary: 'healthy, 1 of 1 node, 16 partitions on 1 replica',
      findings: [{ kind: 'few-copies', severity: 'note' }],
      partitions: { underReplicated: 0 }
    })
    expect(warned).toEqual([])

    await world.startNode('b', { dev: true })
    await expect(db.waitFor('healthy', { deadlineMs: 3000 })).rejects.toThrow('Every key has 2 replicas instead of 3')
    await world.startNode('c', { expect: 3 }, { log })
    expect(warned.splice(0)).toEqual(['dev'])
    expect((await db.waitFor('healthy')).summary).toContain('3 of 3 nodes, 16 partitions on 3 replicas')
    world.crash('a')
    expect(await db.get('guest')).toBe('ada')

    const restarted = await world.startNode('a', DEV, { log })
    expect((await restarted.waitFor('healthy')).nodes).toEqual({ present: 3, total: 3 })
    expect(warned).toContain('dev')
    world.crash('b')
    world.crash('c')
    await expect(db.waitFor('available', { deadlineMs: 10_000 })).rejects.toThrow('No key can be read or written')
  })
})

test.each([
  [{}, true],
  [{ seeds: ['127.0.0.1:7001'] }, false],
  [{ seeds: () => [] }, false],
  [{ expect: 3 }, false],
  [{ expect: 3, found: true }, true]
])('dev with %o bootstraps alone: %s', (options, found) => {
  expect(resolveNodeOptions({ directory: 'data', dev: true, ...options }).found).toBe(found)
})

test.each([{ dev: 'false' as never }, { dev: true, role: 'agent' as const }])('%o is refused', options => {
  expect(() => resolveNodeOptions({ directory: 'data', ...options })).toThrow(
    expect.objectContaining({ code: 'STORE_INVALID_OPTIONS' })
  )
})

test.each([{ COTERIE_REV: '1' }, { COTERIE_DEV: 'staging' }])(
  "a script's own variable %o is only warned about",
  env => {
    const warnings: string[] = []
    expect(nodeVariables({ dev: { type: 'boolean', help: '' } }, env, text => warnings.push(text))).toEqual([])
    expect(warnings).toEqual([expect.stringContaining(Object.keys(env)[0]!)])
  }
)

test('a development cluster has 256 partitions, and keeps them when its nodes restart with ordinary options', async () => {
  const world = createTestWorld(2)
  await world.run(async () => {
    await world.startNode('a', { ...DEV, ...UNSET })
    await Promise.all(['b', 'c'].map(name => world.startNode(name, UNSET)))
    const db = await world.connect()
    await db.waitFor('balanced')
    const names = ['a', 'b', 'c']
    for (const name of names) world.crash(name)
    await Promise.all(names.map(name => world.startNode(name, { ...UNSET, found: false, expect: 3 })))
    expect((await db.waitFor('healthy')).summary).toContain('3 of 3 nodes, 256 partitions on 3 replicas')
  })
})

test('a node without seeds suggests dev, but only where that option would help', async () => {
  const world = createTestWorld(1)
  const adviceFor = (error: unknown): string => nextStep(error, { command: 'start', node: '' })
  await world.run(async () => {
    const refusal = (name: string, options: object): Promise<unknown> =>
      world.startNode(name, { ...DEV, dev: false, ...options }).catch((error: unknown) => error)
    const code = 'MEMBERSHIP_INVALID_OPTIONS'
    const alone = await refusal('a', {})
    expect(alone).toMatchObject({ code, message: expect.stringContaining('set dev: true') })
    expect(adviceFor(alone)).toContain('pass --dev')
    const expecting = await refusal('b', { expect: 3 })
    expect(expecting).toMatchObject({ code, message: expect.not.stringContaining('dev') })
    expect(adviceFor(expecting)).not.toContain('--dev')
  })
  expect(() => resolveOptions({ clusterName: 'test' })).toThrow(/^(?!.*dev).*needs seeds/)
})
