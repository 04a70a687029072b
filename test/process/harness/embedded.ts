/** Starts embedded nodes of either kind for one test, and removes them when it has finished. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { onTestFinished } from 'vitest'
import type { NodeOptions, ThreadPlugins } from '../../../store/index.ts'

interface Closable {
  close(): Promise<void>
}

/** @param onFinished a concurrent test must pass the `onTestFinished` of its context */
export function embedded<Node extends Closable>(
  startNode: (options: NodeOptions, plugins: ThreadPlugins) => Promise<Node>,
  onFinished: typeof onTestFinished = onTestFinished
) {
  const root = mkdtempSync(join(tmpdir(), 'coterie-test-embedded-'))
  const open: Closable[] = []
  onFinished(async () => {
    await Promise.all(open.map(item => item.close()))
    rmSync(root, { recursive: true })
  })
  const lines: { level: string; message: string; fields: Readonly<Record<string, unknown>> }[] = []
  const at = (level: string) => (fields: Readonly<Record<string, unknown>>, message: string) => {
    lines.push({ level, message, fields })
  }
  const log = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  const keep = <Item extends Closable>(item: Item): Item => {
    open.push(item)
    return item
  }
  const optionsOf = (name: string, options: Partial<NodeOptions> = {}): NodeOptions => ({
    directory: join(root, name),
    partitions: 8,
    dev: true,
    ...options
  })
  return {
    lines,
    log,
    keep,
    optionsOf,
    start: async (name: string, options?: Partial<NodeOptions>, plugins?: ThreadPlugins) =>
      keep(await startNode(optionsOf(name, options), { log, ...plugins })),
    /** Returns the path of the file. */
    write(name: string, text: string): string {
      writeFileSync(join(root, name), text)
      return join(root, name)
    }
  }
}
