/** Mutants of progress under lasting faults: who is fit to lead, early failover, and detours. */
import { type Mutant, mutantsOf } from './mutant.ts'

const mutant = mutantsOf('lasting faults')
const at =
  (rule: string, test: string) =>
  (file: string): Pick<Mutant, 'rule' | 'file' | 'test'> => ({ rule, test, file: `${file}.ts` })
const liveness = at('S26', 'test/sim/store/liveness/liveness.test.ts')
const fitness = at('S27', 'test/sim/store/liveness/fitness.test.ts')
const detector = at('S27', 'test/unit/store/server/liveness/slow-node-detector.test.ts')
const hot = at('S27', 'test/sim/store/liveness/hot-partition.test.ts')
const contacts = at('S27', 'test/unit/store/server/liveness/evidence/contacts.test.ts')
const observers = at('S30', 'test/sim/store/failures/observed-disks.test.ts')
const largeWrites = at('health', 'test/sim/store/failures/observed-disks.test.ts')
const failover = at('S28', 'test/sim/store/failures/failover.test.ts')

export const FITNESS_MUTANTS: readonly Mutant[] = [
  mutant(
    'the grace period never ends',
    at('S26', 'test/sim/store/liveness/join-after-crash.test.ts')('store/server/node/setup/options'),
    'rereplicateAfterMs: 60_000',
    'rereplicateAfterMs: 2 ** 31'
  ),
  mutant(
    'a slow store leads on the request of another',
    at('S27', 'test/unit/store/server/replication/slow-leader.test.ts')('store/server/replication/election'),
    ' && !this.#passOn(now, from)',
    ''
  ),
  mutant(
    'a slow store passes on every request to lead',
    at('S27', 'test/unit/store/server/replication/slow-leader.test.ts')('store/server/replication/election'),
    'this.#passedOn ??=',
    'this.#passedOn ='
  ),
  mutant(
    'a client keeps a slow relay',
    at('S26', 'test/unit/store/client/routing/relays.test.ts')('store/client/routing/relays'),
    '&& !this.#router.isSlow(relay) ',
    ''
  ),
  mutant(
    'repeated stalls are ignored',
    liveness('store/server/liveness/fitness/verdict'),
    'keepsStalling(own) ? own.stalls : undefined',
    'undefined'
  ),
  mutant(
    'links are never tested',
    liveness('store/server/liveness/fitness/slow-node-detector'),
    'probesMissed > this.#probes.probesMissed',
    'false'
  ),
  mutant(
    'slow reads never count',
    liveness('store/server/liveness/fitness/sampler'),
    'const { disk } = this.#components const { write,',
    'const { disk } = this.#components; disk.oldestKeyRead = () => undefined; disk.testRead = done => done(); const { write,'
  ),
  mutant('reads are never tested', fitness('store/server/liveness/fitness/sampler'), 'now < this.#until.read', 'false'),
  mutant(
    'a detour ends without a response',
    at('S26', 'test/unit/store/server/liveness/detours.test.ts')('store/server/liveness/detours'),
    'delayMs < TIMING.path.detourMs',
    'delayMs >= 0'
  ),
  mutant(
    'a hung observer blocks joins',
    { ...fitness('membership/member/member'), rule: 'M6' },
    'this.#monitor.stuck()',
    '[]'
  ),
  mutant(
    'the stalls of peers are ignored',
    fitness('store/server/liveness/fitness/verdict'),
    'stallRatio(it) < ratio',
    'stallRatio(it) <= 0'
  ),
  mutant(
    'one stall makes a node slow',
    fitness('store/server/liveness/fitness/delay-meter'),
    '(slots.length - worst)',
    'slots.length'
  ),
  mutant(
    'costly requests make a node slow',
    hot('store/server/liveness/fitness/verdict'),
    'busyMsPerSecond: 250',
    'busyMsPerSecond: Infinity'
  ),
  mutant('requests excuse every pause', hot('store/server/liveness/fitness/sampler'), '< lateMs / 2', '< 0'),
  mutant(
    'distance counts as delay',
    fitness('store/server/liveness/evidence/contacts'),
    'tookMs - distanceMs',
    'tookMs'
  ),
  mutant(
    'distance never grows',
    fitness('store/server/liveness/evidence/contacts'),
    'peer.roundTrips.shift()',
    'peer.roundTrips.pop()'
  ),
  mutant(
    'a backlog counts as distance',
    contacts('store/server/liveness/evidence/contacts'),
    '...roundTrips, TIMING.link.distanceMsMax',
    '...roundTrips'
  ),
  mutant(
    'a stall counts as distance',
    contacts('store/server/liveness/evidence/contacts'),
    'peer.roundTrips.length === 0',
    'false'
  ),
  mutant(
    'moving data explains any delay',
    contacts('store/server/liveness/evidence/contacts'),
    'delayMs <= TIMING.link.queuedMsMax && ',
    ''
  ),
  mutant(
    'a late probe starts no test',
    fitness('store/server/liveness/fitness/slow-node-detector'),
    'probesLate > this.#probes.probesLate',
    'false'
  ),
  mutant(
    'the hiccups of peers count against a node',
    fitness('store/server/liveness/fitness/verdict'),
    "THRESHOLDS.hiccupFactor * ofPeers(it, 'hiccupMs')",
    '0'
  ),
  mutant(
    'the usual stalls of peers are ignored',
    detector('store/server/liveness/fitness/verdict'),
    "ratio * ofPeers(it, 'usualStalledMs')",
    '0'
  ),
  mutant(
    'a link that stays behind is one stall',
    detector('store/server/liveness/fitness/delay-meter'),
    ' && knownAt(slot) - knownAt(first) < TIMING.history.oneStallMs',
    ''
  ),
  mutant(
    'stalls of different links at different times add up',
    at('S27', 'test/unit/store/server/liveness/delay-meter.test.ts')('store/server/liveness/fitness/delay-meter'),
    'soundIn(periodOf(slot)) <= spare',
    'soundIn(periodOf(slot)) >= 0'
  ),
  mutant(
    'a flapping store excuses every delay',
    detector('store/server/liveness/fitness/slow-node-detector'),
    '!this.#removedAt.has(store)',
    'store !== undefined'
  ),
  mutant(
    'announcements are not forwarded',
    fitness('store/server/liveness/fitness/slow-node-detector'),
    'message.forward === true',
    'false'
  ),
  mutant(
    'a store ends a probation that it has not heard of',
    detector('store/server/liveness/fitness/slow-node-detector'),
    "known?.state === 'unaware' && endsAt",
    'known !== undefined && Infinity'
  ),
  mutant(
    'a lossy store passes its trial',
    fitness('store/server/liveness/evidence/contacts'),
    '++lost === TRIAL.probes',
    '++lost < 0'
  ),
  mutant(
    'removals do not add up',
    fitness('store/server/liveness/fitness/removals'),
    'strikes + STRIKES[ending]',
    'Math.max(strikes, STRIKES[ending])'
  ),
  mutant(
    'nobody relieves a slow leader',
    fitness('store/server/replication/election'),
    'if (rank < 0) return',
    'if (rank < Infinity) return'
  ),
  mutant(
    'a leader hands over although an election needs its disk',
    fitness('store/server/replication/transfer/handover'),
    'slow.hasSlowDisk !== true',
    'true'
  ),
  mutant(
    'a hung node deposes joiners',
    fitness('store/server/replication/election'),
    'highestBallot.epoch > view!.epoch',
    'false'
  ),
  mutant('clients try slow nodes first', fitness('store/client/routing/router'), 'this.#slowStores = slow', ''),
  mutant(
    'a vanished leader waits for the view change',
    failover('store/server/liveness/failover'),
    "mode !== 'timed'",
    'false'
  ),
  mutant(
    'replicas see no crashed store',
    failover('store/server/partitions/host'),
    'crashed: this.liveness.roster.crashed,',
    ''
  ),
  mutant(
    'a node that hears nobody deposes leaders',
    failover('store/server/liveness/evidence/contacts'),
    'isSilent && hasWitness',
    'isSilent'
  ),
  mutant(
    'observers: a check writes to the log',
    observers('store/server/partitions/host'),
    'this.#disk.check()',
    'this.#components.engine.journal.endSegment(); this.#disk.afterSync(() => {})'
  ),
  mutant(
    'observers: a check counts against fitness',
    observers('store/server/partitions/host'),
    'this.#disk.check()',
    'this.#disk.check(); this.liveness.slow.sampler.testIdleDisk(Infinity)'
  ),
  mutant(
    'observers: a failed scan of queues stops the node',
    observers('store/server/partitions/reads/scan-server'),
    '!isListedKey(scan.spec.from) || isDamage(error)',
    'error !== undefined'
  ),
  mutant(
    'observers: each check writes to the engine',
    observers('store/server/partitions/disk/disk-tester'),
    '2 * this.#enginePauseMs',
    'HUNG_MS'
  ),
  mutant(
    'observers: a check does not read',
    observers('store/server/partitions/disk/disk-tester'),
    "of ['write', 'read'] as const",
    "of ['write'] as HungDisk['operation'][]"
  ),
  mutant(
    'observers: a lost check counts forever',
    observers('store/server/partitions/disk/disk-tester'),
    'this.#writtenAt < startedAt &&',
    ''
  ),
  mutant(
    'observers: no check follows a lost one',
    observers('store/server/partitions/disk/disk-tester'),
    '&& this.#isWanted(this.#check)',
    ''
  ),
  mutant(
    'large writes: they are hangs',
    largeWrites('store/server/storage/base/large-writes'),
    'TOLERANCE = 1.5',
    'TOLERANCE = 0'
  ),
  mutant(
    'large writes: they hide a hang',
    largeWrites('store/server/storage/base/large-writes'),
    'Math.max(BYTES_PER_MS.min, this.#period.bytes / tookMs)',
    'BYTES_PER_MS.min'
  ),
  mutant(
    'large writes: a checkpoint is a hang',
    largeWrites('store/server/storage/database/store-index'),
    'largeWrites.run(batch.contentBytes,',
    'largeWrites.run(0,'
  ),
  mutant(
    'large writes: the log shows no progress',
    largeWrites('store/server/storage/segments/database-segments'),
    'Math.ceil(partBytes / CHUNK_BYTES_MAX)',
    'Infinity'
  ),
  mutant(
    'large writes: equal nodes are slow once they are done',
    largeWrites('store/server/liveness/fitness/verdict'),
    "Math.max(1, ofPeers(it, 'delayMs'))",
    "ofPeers(it, 'delayMs')"
  ),
  mutant(
    'a joiner is told of slow stores only once',
    detector('store/server/liveness/fitness/slow-node-detector'),
    'this.#newcomers.add(store)',
    'void store'
  ),
  mutant(
    'a report of a silent leader reaches only one follower',
    failover('store/server/liveness/evidence/contacts'),
    'this.onSuspicion?.(store, reporters)',
    ''
  ),
  mutant(
    'a report of a silent leader returns to its author',
    failover('store/server/node/calls/partition-calls'),
    'reporters.size === 1 && reporters.has(address)',
    'false'
  ),
  mutant(
    'a client tries former holders while a silent leader is replaced',
    failover('store/client/calls/attempts'),
    'this.#next(now, call, this.#successors(call))',
    'this.#next(now, call)'
  )
]
