/** Builds an earlier release, unchanged, from the history of this repository. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, rename, rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'

/** The commit of release 0.2.0, which supports only level 1. */
export const COMMIT_0_2_0 = 'cf1ac94520ea1afe9039aff554216a9ca7a463eb'
/** The commit of release 0.4.0, whose logs keep 1,024 entries with any number of partitions. */
export const COMMIT_0_4_0 = '90276e326dca4070fde3f28021ab7b14d8dc4088'
/** The commit of release 0.5.0, which supports the levels up to 3. */
export const COMMIT_0_5_0 = '0686d0dc6d220bfc7502734f86777f9e8a4cf68d'
/** The commit of release 0.6.0, which supports the levels up to 4. */
export const COMMIT_0_6_0 = '95c9b828bc55ee63b36ca72e9501e8ec4faaf6f4'
/** The commit of release 0.7.0, the last in which a read of LevelDB can undo writes. */
export const COMMIT_0_7_0 = '8dba06be4b899acda21182e519b851e4852a91da'

const run = promisify(execFile)

/**
 * Returns the directory of the built package. It is kept in `dist/releases/` for later runs.
 * @throws {Error} if the checkout lacks the commit, as a shallow clone does
 */
export async function buildRelease(commit: string): Promise<string> {
  const directory = resolve('dist/releases', commit)
  if (existsSync(directory)) return directory
  const cwd = `${directory}.partial`
  await rm(cwd, { recursive: true, force: true })
  await mkdir(cwd, { recursive: true })
  await run('git', ['archive', '--output', join(cwd, 'source.tar'), commit]).catch((cause: unknown) => {
    throw new Error(`this checkout lacks commit ${commit}: clone the repository with its history`, { cause })
  })
  await run('tar', ['-xf', 'source.tar'], { cwd })
  await run('npm', ['ci', '--ignore-scripts', '--include=dev', '--no-audit', '--no-fund'], { cwd })
  await run('npm', ['run', 'build'], { cwd })
  await rename(cwd, directory)
  return directory
}
