/**
 * Searches Coterie's own manual with an index module (search.ts), while a node loses its disk and another one joins. The
 * number of matches never changes.
 *
 * Run it: npm run example -- search
 */
import { connect, type CoterieNode, createNode, type NodeOptions } from 'coterie'
import { silentLog } from 'coterie/membership'
import { readdir, readFile } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { dirname, extname, join } from 'node:path'
import { Workspace } from '../base/workspace.ts'
import type { Match } from './search.ts'

const WORDS = 'replica AND (disk OR crash)'
const MANUAL = join(dirname(createRequire(import.meta.url).resolve('coterie/package.json')), 'store/docs')
const indexes = { search: new URL(`./search${extname(import.meta.url)}`, import.meta.url) }

const workspace = new Workspace('search')
const nodes = new Map<string, CoterieNode>()
const addresses = (): string[] => [...nodes.values()].map(({ address }) => address)

async function start(name: string, options: Partial<NodeOptions> = {}): Promise<CoterieNode> {
  const defaults = { directory: join(workspace.directory, name), seeds: addresses() }
  const node = workspace.addNode(createNode({ ...defaults, ...options }, { indexes, log: silentLog }))
  await node.start()
  nodes.set(name, node)
  return node
}

await workspace.run(async () => {
  await start('a', { found: true })
  await Promise.all([start('b'), start('c')])
  await nodes.get('a')!.waitFor('balanced')
  const db = await connect<string, { text: string }>(addresses(), { valueEncoding: 'json' })

  async function search(): Promise<{ best: Match[]; total: number }> {
    const { parts } = await db.query<Match[]>('search', WORDS)
    const best = parts.flatMap(({ value }) => value).sort((a, b) => a.rank - b.rank)
    return { best: best.slice(0, 10), total: parts.reduce((sum, { value }) => sum + (value[0]?.total ?? 0), 0) }
  }

  try {
    const pages = (await readdir(MANUAL, { recursive: true })).filter(name => name.endsWith('.md'))
    for (const page of pages) {
      const paragraphs = (await readFile(join(MANUAL, page), 'utf8')).split(/\r?\n\r?\n/)
      await Promise.all(paragraphs.map((text, number) => db.put(`docs/${page}#${number}`, { text })))
    }
    const { best, total } = await search()
    console.log(`${total} of ${await db.count()} paragraphs match ${WORDS}. The best are:`)
    for (const { key } of best.slice(0, 3)) console.log(`  ${key}`)

    const during = async (event: string, change: () => Promise<CoterieNode>): Promise<void> => {
      let isDone = false
      const changed = change()
        .then(node => node.waitFor('balanced'))
        .finally(() => (isDone = true))
      const totals: number[] = []
      const searching = async (): Promise<void> => {
        while (!isDone) totals.push((await search()).total)
      }
      await Promise.all([changed, searching()])
      if (totals.some(found => found !== total)) throw new Error(`searches found ${[...new Set(totals)].join(' or ')}`)
      console.log(`${event}: all ${totals.length} searches found ${total} matches`)
    }
    await during('c has lost its disk', async () => {
      const { address } = nodes.get('c')!
      await nodes.get('c')!.kill()
      nodes.delete('c')
      return await start('c-new-disk', { listen: address })
    })
    await during('d has joined', () => start('d'))
  } finally {
    await db.close()
  }
})
