/**
 * Generates the fixture of released-directories.test.ts with an earlier build. To regenerate it, with that build in
 * BUILD:
 *
 *     git worktree add BUILD 2848793 && (cd BUILD && npm install && npm run build)
 *     node dist/test/process/programs/released-directories-program.js BUILD OUT
 *     tar -czf test/fixtures/released-directories.tar.gz -C OUT .
 *
 * The nodes and the client all come from that build.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdir } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Coterie from 'coterie'
import { cliIn } from '../harness/cli.ts'
import { RELEASED, writeLife } from '../harness/released-contents.ts'

const [build = '', out = ''] = process.argv.slice(2).map(path => resolve(path))
const { connect } = (await import(pathToFileURL(join(build, 'dist/store/index.js')).href)) as typeof Coterie

interface Node {
  readonly process: ChildProcess
  readonly address: string
}

function start(directory: string, args: readonly string[]): Promise<Node> {
  const fixed = ['start', '--directory', join(out, directory), '--listen', '127.0.0.1:0', '--preset', 'test', '--json']
  const child = spawn(process.execPath, [cliIn(build), ...fixed, ...args], {
    stdio: ['ignore', 'pipe', 'inherit']
  })
  return new Promise((resolve, reject) => {
    let text = ''
    child.once('exit', () => {
      reject(new Error(`${directory} ended`))
    })
    child.stdout.setEncoding('utf8').on('data', (more: string) => {
      text += more
      const found = /"event":"joined","address":"([^"]+)"/.exec(text)
      if (found !== null) resolve({ process: child, address: found[1]! })
    })
  })
}

await mkdir(out, { recursive: true })
for (const {
  nodes: [first, ...others],
  partitions,
  durability,
  lives
} of RELEASED) {
  for (const [life, { name, end }] of lives.entries()) {
    const founding =
      life === 0 ? ['--found', '--expect', String(others.length + 1), '--partitions', String(partitions)] : []
    const founder = await start(first!, ['--durability', durability, ...founding])
    const nodes = [
      founder,
      ...(await Promise.all(
        others.map(directory => start(directory, ['--durability', durability, '--seed', founder.address]))
      ))
    ]
    const client = await connect([founder.address])
    await writeLife(client, name)
    await client.close()
    await Promise.all(
      nodes.map(
        node =>
          new Promise(resolve => {
            node.process.once('close', resolve)
            node.process.kill(end)
          })
      )
    )
  }
}
