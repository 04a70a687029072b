/**
 * Rule R3: a node is refused if its directory is a copy of another node's, or was restored from an older backup. A node
 * that was refused for another reason is admitted once that is fixed.
 */
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { startNode } from '../../../../../store/index.ts'

test('R3: a directory that was restored from an older copy is refused, with the reason', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-incarnation-'))
  const path = (name: string): string => join(directory, name)
  const log = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} }
  const nodes = [await startNode({ directory: path('0'), found: true, expect: 4, partitions: 16 }, { log })]
  const options = { seeds: [nodes[0]!.address] }
  try {
    nodes.push(
      ...(await Promise.all(['1', '2', '3'].map(name => startNode({ ...options, directory: path(name) }, { log }))))
    )
    // Back up the directory after the first run. The second run increments the incarnation.
    await nodes[3]!.leave()
    cpSync(path('3'), path('backup'), { recursive: true })
    nodes[3] = await startNode({ ...options, directory: path('3') }, { log })
    await nodes[3].leave()
    // Repeated attempts are refused too.
    for (let attempt = 0; attempt < 3; attempt++) {
      await expect(startNode({ ...options, directory: path('backup') }, { log })).rejects.toMatchObject({
        code: 'MEMBERSHIP_JOIN_REFUSED',
        message: expect.stringContaining('incarnation') as string
      })
    }
    // The newer directory is still admitted.
    nodes[3] = await startNode({ ...options, directory: path('3') }, { log })
  } finally {
    await Promise.all(nodes.map(node => node.close()))
    rmSync(directory, { recursive: true })
  }
})

test('a node whose vote is needed can restart with the right option after a start with a wrong option', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'coterie-incarnation-'))
  const log = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} }
  const membership = { preset: 'test' } as const
  const first = await startNode(
    { directory: join(directory, '0'), found: true, expect: 2, partitions: 16, membership },
    { log }
  )
  const options = { directory: join(directory, '1'), seeds: [first.address], membership }
  let second = await startNode(options, { log })
  try {
    await second.kill()
    await expect(startNode({ ...options, partitions: 32 }, { log })).rejects.toMatchObject({
      code: 'MEMBERSHIP_JOIN_REFUSED',
      message: expect.stringContaining('the setting partitions is fixed to 16') as string
    })
    second = await startNode(options, { log })
    expect(second.status().members).toBe(2)
  } finally {
    await Promise.all([first.close(), second.close()])
    rmSync(directory, { recursive: true })
  }
})
