// Starts nodes on other storage engines from the command line.
import { connect } from 'coterie/client'
import assert from 'node:assert/strict'
import { readdirSync, writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { coterie, SINGLE_NODE, withNode } from './cli.mjs'

writeFileSync(
  'my-engine.mjs',
  "import { Level } from 'level'\nexport default directory => new Level(`${directory}/my`)"
)

const using = work => async address => {
  const db = await connect([address])
  try {
    return await work(db)
  } finally {
    await db.close()
  }
}

/** Each engine, with another engine that must refuse its directory. */
const ENGINES = [
  ['sqlite', 'lmdb'],
  ['lmdb', 'level'],
  ['./my-engine.mjs', 'level']
]

for (const [index, [storage, other]] of ENGINES.entries()) {
  test(`--storage ${storage} keeps its data through a kill, and ${other} refuses its directory`, async () => {
    const directory = `engine-${index}`
    await withNode(
      ['--directory', directory, '--storage', storage],
      {},
      using(db => db.put('key', storage))
    )

    const files = readdirSync(directory)
    const refused = await coterie('start', '--directory', directory, '--storage', other, ...SINGLE_NODE)
    assert.equal(refused.code, 1)
    assert.match(refused.stderr, /written by another storage engine/)
    assert.deepEqual(readdirSync(directory), files)

    writeFileSync('node.json', JSON.stringify({ storage }))
    const [flags, env] = index === 0 ? [[], { COTERIE_STORAGE: storage }] : [['--config', 'node.json'], {}]
    assert.equal(
      await withNode(
        ['--directory', directory, ...flags],
        env,
        using(db => db.get('key'))
      ),
      storage
    )
  })
}
