/** A small index whose sum shows which writes a query has seen. */
import { onTestFinished } from 'vitest'
import type { IndexDeclaration } from '../../../../../../store/index.ts'
import { type AggregatePart, decodePart } from '../../../../../../store/protocol/indexes/answers.ts'
import type { IndexRuntime, QueryCall } from '../../../../../../store/server/indexes/calls.ts'
import type { DeclaredLauncher } from '../../../../../../store/server/indexes/declared/launcher.ts'
import { type Change, temporaryDirectory, versionOf } from './stores.ts'

export const DECLARATION: IndexDeclaration = { prefix: 'r/', fields: { n: 'number' } }
export const SUM_TEXT = '{"kind":"aggregate","sum":"n"}'
export const SUM = Buffer.from(SUM_TEXT)
export const CALL: QueryCall = { tag: undefined, signal: new AbortController().signal }
/** A query of as many records takes four slices. */
export const RECORDS = 1600

export const setAll = (n: number, count = RECORDS): Change[] =>
  Array.from({ length: count }, (_, at) => [`r/${at}`, `{"n":${n}}`])
export const sumIn = (answer: Uint8Array | string): number =>
  Number(decodePart<AggregatePart>(Buffer.from(answer)).groups[0]?.[2][0] ?? 0)

export async function opened(launcher: DeclaredLauncher, directory = temporaryDirectory()): Promise<IndexRuntime> {
  const runtime = launcher.launch(versionOf(DECLARATION), directory)
  onTestFinished(() => runtime.end())
  await runtime.calls.open()
  return runtime
}
