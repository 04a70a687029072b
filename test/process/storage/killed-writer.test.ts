/**
 * Kills processes at random moments while they create, open, write, compact and close LevelDB directories. Every
 * directory must reopen with all synced data, which shows that level-directory.ts never mistakes a crash for damage.
 * The same is tested for a storage engine that is appending to its log, writing checkpoints and collecting segments.
 *
 * Mutation caught: a directory without CURRENT always counts as damaged.
 */
import { spawn } from 'node:child_process'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { SeededRandom } from '../../../membership/environment/seeded-random.ts'
import { BLOCK_LEVEL, FIRST_LEVEL } from '../../../store/protocol/cluster/levels.ts'
import { scaled } from '../../effort.ts'
import { tearTail } from '../harness/torn-tail.ts'

const programOf = (name: string): string =>
  fileURLToPath(new URL(`../../../dist/test/process/programs/${name}-program.js`, import.meta.url))
/** Set KILLS=1000 for a longer run. */
const KILLS = Number(process.env.KILLS ?? scaled(8))
const LIFE_MS_MAX = 1000

let root: string

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), 'coterie-killed-'))
})
afterEach(async () => {
  await rm(root, { recursive: true, force: true })
})

/** Runs a program and kills it `lifeMs` after it has printed `lines` lines. Returns its output and exit signal. */
function runUntilKilled(
  command: readonly string[],
  lifeMs: number,
  lines = 1
): Promise<{ lines: string[]; errors: string; signal: string | null }> {
  const child = spawn(process.execPath, command, { stdio: ['ignore', 'pipe', 'pipe'] })
  let [output, errors] = ['', '']
  let timer: NodeJS.Timeout | undefined
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    output += text
    if (timer === undefined && output.split('\n').length > lines)
      timer = setTimeout(() => {
        child.kill('SIGKILL')
      }, lifeMs)
  })
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    errors += text
  })
  return new Promise(resolve => {
    child.once('close', (_code, signal) => {
      clearTimeout(timer)
      resolve({ lines: output.split('\n').slice(0, -1), errors, signal })
    })
  })
}

test(
  "a killed process's directories reopen with all synced data",
  async () => {
    const random = new SeededRandom(Number(process.env.TEST_SEED ?? 1))
    const counts = new Map<string, number>()
    for (let kill = 0, turn = 0; kill < KILLS; kill++) {
      const { lines, errors, signal } = await runUntilKilled(
        [programOf('killed-writer'), root, String(turn)],
        random.next() * LIFE_MS_MAX
      )
      expect({ errors, signal }).toEqual({ errors: '', signal: 'SIGKILL' })
      for (const line of lines) {
        const [what, name, count] = line.split(' ') as [string, string, string]
        if (what === 'opened') {
          turn++
          expect(Number(count), line).toBeGreaterThanOrEqual(counts.get(name) ?? 0)
        }
        counts.set(name, Number(count))
      }
      // A turn that did not print `opened` is repeated on whatever it left behind.
    }
    expect(counts.size).toBeGreaterThan(2)
  },
  60_000 + KILLS * 10_000
)

test.each([FIRST_LEVEL, BLOCK_LEVEL])(
  'at level %i, a killed storage engine reopens with all synced data, even with a torn tail',
  async level => {
    const random = new SeededRandom(Number(process.env.TEST_SEED ?? 1))
    let written = 0
    for (let kill = 0; kill < KILLS; kill++) {
      // The first run writes enough for the collector to start.
      const { lines, errors, signal } = await runUntilKilled(
        [programOf('killed-engine'), root, String(level)],
        (random.next() * LIFE_MS_MAX) / 2,
        kill === 0 ? 400 : 2
      )
      expect({ errors, signal }).toEqual({ errors: '', signal: 'SIGKILL' })
      const seqs = lines.map(line => Number(line.split(' ')[1]))
      // One entry may have been written and not reported.
      expect([written, written + 1]).toContain(seqs[0])
      written = seqs.at(-1)!
      if (kill % 2 === 0) await tearTail(root)
    }
    expect((await readdir(root)).filter(name => name.endsWith('.values'))).not.toEqual([])
  },
  60_000 + KILLS * 10_000
)
