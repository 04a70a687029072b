/** Mutants of the margin that new replicas leave free on a disk. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('margin')
const inSimulation = (file: string) => ({ rule: 'S31', file, test: 'test/sim/store/failures/margin.test.ts' })
const MANAGER = inSimulation('store/server/partitions/disk/space-manager.ts')
const HANDOVER = inSimulation('store/server/replication/transfer/handover.ts')
const ADMISSION = {
  rule: 'S31',
  file: 'store/server/partitions/disk/replica-admission.ts',
  test: 'test/unit/store/server/partitions/disk/replica-admission.test.ts'
}

export const MARGIN_MUTANTS: readonly Mutant[] = [
  mutant(
    'only the first chunk of a replica must fit',
    MANAGER,
    'if (!this.#admits(partition, message))',
    "if (partOf(message).kind !== 'later' && !this.#admits(partition, message))"
  ),
  mutant('a stored replica counts as new', MANAGER, 'isStored: data !== undefined', 'isStored: false'),
  mutant(
    'a member without data is never refused',
    MANAGER,
    'data !== undefined || !group!.members.every(member => view.live.has(member))',
    'true'
  ),
  mutant(
    'a member is refused although its partition needs it',
    MANAGER,
    '|| !group!.members.every(member => view.live.has(member))',
    ''
  ),
  mutant(
    'a refused partial copy keeps its space',
    inSimulation('store/server/replication/replica.ts'),
    'this.receiver.refuse()',
    ''
  ),
  mutant('garbage keeps a replica out', MANAGER, 'REFUSING_GARBAGE_SHARE * headroomBytes', 'headroomBytes'),
  mutant('a leader ignores refusals', HANDOVER, '|| quotas.refuses(store, view.partition)', ''),
  mutant('copies under way are not counted', ADMISSION, 'candidate.isPartial ? 0 : this.#promisedBytes()', '0'),
  mutant(
    'a deleted partial copy starts again in the space that it freed',
    ADMISSION,
    'WRITE_AMPLIFICATION * (copy.receivedBytes + copy.part.bytes)',
    '0'
  )
]
