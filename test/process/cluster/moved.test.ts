/**
 * A relative directory is resolved when the node is created. LevelDB opens new files by the path it was given, so a
 * later `chdir` would otherwise redirect them.
 *
 * Mutation caught: a relative directory is passed on unresolved.
 */
import { execFile } from 'node:child_process'
import { mkdir, mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

const PROGRAM = fileURLToPath(new URL('../../../dist/test/process/programs/moved-program.js', import.meta.url))

test('a node keeps its relative directory when the working directory changes', async () => {
  const root = await mkdtemp(join(tmpdir(), 'coterie-moved-'))
  const [home, elsewhere] = [join(root, 'home'), join(root, 'elsewhere')]
  await mkdir(home)
  await mkdir(elsewhere)
  try {
    const { stdout } = await promisify(execFile)(process.execPath, [PROGRAM, elsewhere], { cwd: home })
    expect(JSON.parse(stdout)).toEqual({ failures: [] })
    expect((await readdir(home)).sort()).toEqual(['data-os-false', 'data-sync-false', 'data-sync-true'])
    expect(await readdir(elsewhere)).toEqual([])
  } finally {
    await rm(root, { recursive: true })
  }
})
