// Uses the command line, the page and the simulator of the installed package.
import { createTestWorld } from 'coterie/testing'
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { coterie, PACKAGE, withNode } from './cli.mjs'

test('the command line operates a node, which serves the page and its files', async () => {
  await withNode(['--directory', 'cli'], {}, async address => {
    const run = async (...args) => {
      const { code, stdout, stderr } = await coterie(...args, '--node', address)
      assert.equal(code, 0, stderr)
      return stdout
    }
    await run('status', '--wait', 'available')
    await run('put', 'user:ada', 'Ada')
    assert.deepEqual(await Promise.all([run('get', 'user:ada'), run('count', '--prefix', 'user:')]), ['Ada\n', '1\n'])

    const page = await (await fetch(`http://${address}/`)).text()
    const files = [...page.matchAll(/(?:src|href)="\.\/([^"]+\.(?:js|css))"/g)].map(([, file]) => file)
    assert.ok(files.length >= 2, page)
    for (const file of [...files, 'metrics']) {
      const response = await fetch(`http://${address}/${file}`)
      assert.equal(response.status, 200, file)
      assert.notEqual(await response.text(), '')
    }
  })
})

test('the command line prints shell completion', async () => {
  assert.match((await coterie('completion', 'bash')).stdout, /--storage/)
})

test('the simulator runs commands and crashes clients', async () => {
  const world = createTestWorld(1)
  await world.run(async () => {
    await world.startNode('a', { partitions: 4 }, { commands: { echo: (_store, input) => input } })
    const [first, second] = [await world.connect(), await world.connect()]
    assert.equal(await first.run('echo', 'hello', { tag: 'a' }), 'hello')
    await first.lock('job')
    world.crash(first)
    await second.lock('job')
  })
})

// Node.js does not read source maps from Yarn's archives.
const skip = process.versions.pnp !== undefined

test('source maps lead stack traces to the source files, without a copy of the sources', { skip }, () => {
  const program = "import('coterie').then(({ startNode }) => startNode({}))"
  const { stderr } = spawnSync(process.execPath, ['--enable-source-maps', '--eval', program], { encoding: 'utf8' })
  assert.match(stderr, /at startNode \(.*store\/launch\/start\.ts:\d+/)
  for (const file of readdirSync(PACKAGE, { recursive: true }).filter(name => name.endsWith('.map')))
    assert.equal(JSON.parse(readFileSync(`${PACKAGE}/${file}`, 'utf8')).sourcesContent, undefined, file)
})

test('the package has the monitoring examples', () => {
  const files = readdirSync(PACKAGE, { recursive: true })
  for (const pattern of [/^examples\/deploy\/.*grafana/, /^examples\/deploy\/.*alerts/])
    assert.ok(
      files.some(file => pattern.test(file)),
      String(pattern)
    )
})
