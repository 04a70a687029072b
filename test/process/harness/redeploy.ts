/** Copies of the built package that a test can take away from a running process, as a deploy does. */
import assert from 'node:assert/strict'
import { cpSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'

/** Makes Node.js load the dependencies through the copy's link, so that they disappear with it. */
export const THROUGH_LINK = '--preserve-symlinks'

export function installCopy(directory: string): void {
  const filter = (path: string): boolean => !/\.(?:map|d\.ts)$/.test(path)
  for (const name of ['chunks', 'commonjs', 'prebundled', 'store'])
    cpSync(join('dist', name), join(directory, 'dist', name), { recursive: true, filter })
  cpSync('package.json', join(directory, 'package.json'))
  symlinkSync(resolve('node_modules'), join(directory, 'node_modules'), 'junction')
}

export const DEPLOYS = {
  removed: (directory: string): void => rmSync(directory, { recursive: true }),
  replaced: (directory: string): void => {
    rmSync(join(directory, 'node_modules'), { recursive: true })
    for (const file of readdirSync(directory, { recursive: true, encoding: 'utf8' }))
      if (/\.c?js$/.test(file)) writeFileSync(join(directory, file), 'throw new Error("this is another release")')
  }
}

/** Requests the dashboard with its files, the reports and a key. */
export async function checkHttp(address: string): Promise<void> {
  const request = async (path: string, status = 200, options: RequestInit = {}): Promise<string> => {
    const response = await fetch(`http://${address}/${path}`, options)
    const text = await response.text()
    assert.equal(response.status, status, `/${path}: ${text}`)
    return text
  }
  const assets = (await request('')).match(/assets\/[^"]+/g)!
  assert.equal(assets.length, 2)
  for (const path of [...assets, 'status', 'metrics', 'overview', 'forecast?join=1', 'hot-keys', 'slow', 'keys'])
    await request(path)
  await request('absent', 404)
  await request('kv/absent', 412, { method: 'PUT', headers: { 'coterie-write': '1', 'if-match': '*' }, body: 'value' })
}
