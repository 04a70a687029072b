/** Benchmark: the CPU time of short programs, beside other built checkouts and two comparable packages. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { startNode } from '../../../store/index.ts'
import { cliOf, findCheckout, THIS_CHECKOUT } from '../compare/checkout.ts'
import { repeat, type Row } from '../large/report.ts'
import { PARTITIONS } from '../partition-count.ts'

export interface StartupOptions {
  /** Other built checkouts. */
  readonly against?: readonly string[] | undefined
  /** @default 9 */
  readonly runs?: number | undefined
  readonly progress?: (text: string) => void
}

const PEERS = ['bullmq', 'ioredis']

const REPORT_CPU = `process.on('exit', () => {
  const { user, system } = process.cpuUsage()
  require('node:fs').writeSync(1, '\\n' + (user + system) / 1000)
})`

/** Unlike the README's first program, this one is the same for every checkout. */
const THREE_NODES = `import { connect, startNode } from 'coterie'
const seeds = ['127.0.0.1:7001', '127.0.0.1:7002', '127.0.0.1:7003']
const nodes = await Promise.all(seeds.map((listen, index) =>
  startNode({ directory: 'data/' + index, listen, seeds, expect: 3, partitions: ${PARTITIONS} })))
const db = await connect(seeds)
await db.put('greeting', 'hello')
await db.get('greeting')
await db.close()
await Promise.all(nodes.map(node => node.close()))`

const evaluating = (program: string): string[] => ['--input-type=module', '--eval', program]

async function firstProgramOf(root: string): Promise<string> {
  return /```[jt]s\n(.*?)```/s.exec(await readFile(join(root, 'README.md'), 'utf8'))![1]!
}

/** Creates an empty project in `parent` that depends on the checkout at `root`, and on the peers. */
async function createProject(parent: string, root: string): Promise<string> {
  const project = await mkdtemp(join(parent, 'project-'))
  await mkdir(join(project, 'node_modules'))
  await symlink(root, join(project, 'node_modules/coterie'))
  for (const name of PEERS)
    await symlink(join(THIS_CHECKOUT, 'node_modules', name), join(project, 'node_modules', name))
  await writeFile(join(project, 'report-cpu.cjs'), REPORT_CPU)
  return project
}

async function cpuMsOf(project: string, args: readonly string[]): Promise<number> {
  // The environment is empty, because variables such as NODE_EXTRA_CA_CERTS add to the cost of every process.
  const child = spawn(process.execPath, ['--require=./report-cpu.cjs', ...args], { cwd: project, env: {} })
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')])
  if (child.exitCode !== 0) throw new Error(`node ${args.join(' ')} failed:\n${errors}`)
  return Number(output.split('\n').at(-1))
}

export async function startupBench({ against = [], runs = 9, progress = () => {} }: StartupOptions): Promise<Row[]> {
  const checkouts = [['this', THIS_CHECKOUT] as const, ...against.map(name => [name, findCheckout(name)] as const)]
  const directory = await mkdtemp(join(tmpdir(), 'coterie-startup-'))
  const node = await startNode({ directory: join(directory, 'node'), listen: '127.0.0.1:0', found: true })
  try {
    const db = await node.connect()
    await db.put('greeting', 'hello').finally(() => db.close())
    const programs: readonly (readonly [runs: string[], argsFor: (root: string) => string[] | Promise<string[]>])[] = [
      [["import('coterie')"], () => evaluating("import 'coterie'")],
      [["import('coterie/client')"], () => evaluating("import 'coterie/client'")],
      [['coterie --version'], root => [cliOf(root), '--version']],
      [['coterie get'], root => [cliOf(root), 'get', 'greeting', '--node', node.address]],
      [['README, first run', 'README, second run'], async root => evaluating(await firstProgramOf(root))],
      [
        ['first', 'second'].map(run => `three nodes with ${PARTITIONS} partitions, ${run} run`),
        () => evaluating(THREE_NODES)
      ]
    ]
    return await repeat(runs, progress, async report => {
      const own = await createProject(directory, THIS_CHECKOUT)
      report({ table: 'peers', program: 'an empty program', cpuMs: await cpuMsOf(own, evaluating(';')) })
      for (const name of PEERS)
        report({
          table: 'peers',
          program: `import('${name}')`,
          cpuMs: await cpuMsOf(own, evaluating(`import '${name}'`))
        })
      for (const [names, argsFor] of programs) {
        for (const [checkout, root] of checkouts) {
          const [project, args] = [await createProject(directory, root), await argsFor(root)]
          for (const program of names)
            report({ table: 'coterie', program, checkout, cpuMs: await cpuMsOf(project, args) })
        }
      }
    })
  } finally {
    await node.close()
    await rm(directory, { recursive: true })
  }
}
