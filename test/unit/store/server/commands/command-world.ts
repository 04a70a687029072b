/** A simulated cluster whose commands are functions of the test. The nodes share its process. */
import type { Client, CommandStore, StoreError } from '../../../../../store/index.ts'
import { inWorld, type Scene } from '../../client/queue/world.ts'

export type Body = (store: CommandStore) => unknown
type Run = (body: Body, tag?: string, client?: Client) => Promise<unknown>

export function withCommands(
  test: (scene: Scene, run: Run) => Promise<void>,
  options: Pick<NonNullable<Parameters<typeof inWorld>[1]>, 'replicas' | 'disk'> = {}
): Promise<void> {
  const bodies: Body[] = []
  const commands = { call: (store: CommandStore, index: number) => bodies[index]!(store) }
  return inWorld(
    scene => test(scene, (body, tag = 't', client = scene.db) => client.run('call', bodies.push(body) - 1, { tag })),
    { nodes: ['a', 'b', 'c'], commands, ...options }
  )
}

export const causeOf = (call: Promise<unknown>): Promise<unknown> =>
  call.catch(({ code, cause }: StoreError) => `${code} ${(cause as StoreError | undefined)?.code}`)
