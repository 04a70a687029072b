/** Runs the samples of every Markdown page against the build. CONTRIBUTING.md describes how to write one. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, describe, expect, test } from 'vitest'
import { silentLog } from '../../membership/index.ts'
import { connect, startNode } from '../../store/index.ts'
import { POSIX } from '../platform.ts'
import { read } from '../unit/repository.ts'
import { amongOthers, isOutput, pages, samplesOf } from './markdown.ts'
import { needsCluster, Project, toJavaScript } from './project.ts'

async function startSharedCluster() {
  const project = new Project()
  const node = await startNode(
    { directory: join(project.directory, 'data'), found: true, partitions: 16, replicas: 1 },
    { log: silentLog }
  )
  return { project, node, db: await connect([node.address]) }
}

let shared: Awaited<ReturnType<typeof startSharedCluster>> | undefined

/** Returns the address of the shared cluster, without the keys of earlier samples. */
async function emptyCluster(): Promise<string> {
  shared ??= await startSharedCluster()
  await shared.db.clear()
  return shared.node.address
}

afterAll(async () => {
  await shared?.db.close()
  await shared?.node.close()
  shared?.project[Symbol.dispose]()
})

async function inProject(use: (project: Project) => Promise<unknown>): Promise<void> {
  const project = new Project()
  await use(project).finally(() => project[Symbol.dispose]())
}

describe.runIf(POSIX)('samples', () => {
  const samples = pages.flatMap(page => samplesOf(page)).filter(({ compileOnly }) => !compileOnly)

  for (const sample of samples) {
    test(`${sample.page}:${sample.line} runs and prints what it announces`, async () => {
      const cluster = needsCluster(sample) ? await emptyCluster() : undefined
      await inProject(project => project.runSample(sample, cluster))
    })
  }

  test('the sample for hot reload opens one node on first use, and tries again after a failure', async () => {
    const sample = samples.find(({ code }) => code.includes('function getStore'))!
    const [module] = sample.code.split('const { node, db }')
    const code = `import assert from 'node:assert'
      import { existsSync, rmSync, writeFileSync } from 'node:fs'
      const [first, second] = [await import('./store.mjs?1'), await import('./store.mjs?2')]
      assert(!existsSync('data'))
      writeFileSync('data', '')
      await assert.rejects(first.getStore())
      rmSync('data')
      const [store, again] = await Promise.all([first.getStore(), second.getStore()])
      assert.equal(store, again)
      await store.db.close()
      await store.node.close()`
    await inProject(async project => {
      writeFileSync(join(project.directory, 'store.mjs'), toJavaScript(module!, sample.page))
      await project.runSample({ ...sample, code })
    })
  })

  test('the shell session of the tutorial works as written', async () => {
    const tutorial = read('store/docs/getting-started.md')
    expect(tutorial).toContain('kill -9')
    await inProject(project => project.runSession(tutorial))
  })
})

describe('the sample runner', () => {
  const page = (...blocks: string[]): string => blocks.map(code => `\`\`\`ts\n${code}\n\`\`\`\n`).join('Prose.\n')

  test('continues a program with each block that has no import', () => {
    const samples = samplesOf('page.md', page("import 'a'", 'second()', "import 'b'"))
    expect(samples.map(({ code }) => code)).toEqual(["import 'a'\n\nsecond()\n", "import 'b'\n"])
  })

  test('continues a program before it closes its client', () => {
    const closing = 'await db.close()\nawait node.close()'
    const [sample] = samplesOf('page.md', page(`import 'a'\n${closing}`, 'second()', 'third()'))
    expect(sample!.code).toBe(`import 'a'\n\nsecond()\n\nthird()\n${closing}\n`)
  })

  test('rejects a sample that does not exit by itself', async () => {
    const [sample] = samplesOf('page.md', page('setInterval(() => {}, 1000)'))
    await expect(inProject(project => project.runSample(sample!, undefined, 1))).rejects.toThrow('does not exit')
  })

  test.each([
    ['a (1)\ntook … s', 'a  (1)\n\ntook 3 s\n', true],
    ['healthy\ncluster level: 4', 'healthy\ncluster level: 6\n', false],
    ['a', 'a\nb\n', false],
    ['a\nb', 'a\n', false],
    ['1', '12\n', false],
    ['a …', 'a b\nc\n', false],
    ['a\n…\nd', 'a\nb\nc\nd\n', true],
    [amongOthers(['a', 'b']), 'a\nnoise\nb\n', true],
    [amongOthers(['b', 'a']), 'a\nb\n', false]
  ])('%j is the output %j: %s', (expected, actual, result) => {
    expect(isOutput(expected, actual)).toBe(result)
  })

  test('rejects a session whose output differs in any line', async () => {
    const session = (output: string): string =>
      `\`\`\`sh session\necho 1; echo 2\n\`\`\`\n\`\`\`text output\n${output}\n\`\`\`\n`
    await inProject(project => project.runSession(session('1\n2')))
    await expect(inProject(project => project.runSession(session('1\n3')))).rejects.toThrow('did not print')
  })

  test.each([
    ["throw new Error('broken')", 'exited with 1'],
    ['console.log(1 + 1) // => 3', 'did not print']
  ])('rejects the sample %s', async (code, message) => {
    const [sample] = samplesOf('page.md', page(code))
    await expect(inProject(project => project.runSample(sample!))).rejects.toThrow(message)
  })
})
