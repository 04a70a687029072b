/** Mutants of the membership protocol. */
import type { Mutant } from './mutant.ts'

export const MEMBERSHIP_MUTANTS: readonly Mutant[] = [
  {
    name: 'scarce CPU: a cut does not wait for joiners that are on their way',
    rule: 'M6',
    file: 'membership/cut-detection/proposal-delay.ts',
    find: 'this.#arrivalsEndMs = this.#isJoin ?',
    replace: 'this.#arrivalsEndMs = this.#isJoin && now < 0 ?',
    test: 'test/sim/membership/scarce-cpu.test.ts'
  },
  {
    name: 'scarce CPU: a sole voter waits for other joiners after it has probed a joining voter',
    rule: 'M6',
    file: 'membership/cut-detection/alerting.ts',
    find: ' && !this.#loneVoterProbe.isProbing',
    replace: '',
    test: 'test/sim/membership/ensemble.test.ts'
  },
  {
    name: 'scarce CPU: the fast round times out while votes arrive',
    rule: 'M2',
    file: 'membership/consensus/schedule.ts',
    find: 'const TIMEOUTS_MAX = 8',
    replace: 'const TIMEOUTS_MAX = 1',
    test: 'test/sim/membership/scarce-cpu.test.ts'
  },
  {
    name: 'a member reports a silent subject without contact with a majority',
    rule: 'M14',
    file: 'membership/detection/monitor.ts',
    find: 'now >= graceUntilMs && this.#contact.confirms(now, faultyAtMs ?? now)',
    replace: 'now >= graceUntilMs',
    test: 'test/sim/membership/outage.test.ts'
  },
  {
    name: 'a member that was cut off keeps the verdicts it reached during the outage',
    rule: 'M14',
    file: 'membership/detection/monitor.ts',
    find: 'if (this.#contact.advance(now)) this.#resetAfterOutage(now)',
    replace: 'this.#contact.advance(now)',
    test: 'test/sim/membership/outage.test.ts'
  },
  {
    name: 'a joiner obeys a refusal from another cluster',
    rule: 'M8',
    file: 'membership/joining/join-protocol.ts',
    find: 'if (answer.cluster !== undefined && this.#isForeign(answer.cluster)) {',
    replace: "if (answer.cluster?.clusterName === '') {",
    test: 'test/sim/membership/foreign-cluster.test.ts'
  },
  {
    name: 'a process starts although all of its seeds belong to other clusters',
    rule: 'M8',
    file: 'membership/joining/seed-guard.ts',
    find: 'if (!this.#hasPlausibleSeed && groups',
    replace: 'if (now < 0 && groups',
    test: 'test/sim/membership/foreign-cluster.test.ts'
  },
  {
    name: 'a voter votes in the fast round after promising a ballot',
    rule: 'M1',
    file: 'membership/consensus/acceptor.ts',
    find: 'if (this.#vote !== undefined || !isFast(this.#promised)) return false',
    replace: 'if (this.#vote !== undefined) return false',
    test: 'test/unit/membership/consensus/consensus.test.ts'
  },
  {
    name: 'a coordinator overlooks a cut that the fast round may have chosen',
    rule: 'M1',
    file: 'membership/consensus/coordinated-ballot.ts',
    find: 'const needed = fastQuorum - (size - closed)',
    replace: 'const needed = fastQuorum',
    test: 'test/unit/membership/consensus/consensus.test.ts'
  },
  {
    name: 'ballots wait for the timeout even though the fast round cannot succeed',
    rule: 'M2',
    file: 'membership/consensus/schedule.ts',
    find: 'if (!canFastRoundSucceed || now >= ',
    replace: 'if (now >= ',
    test: 'test/unit/membership/consensus/consensus.test.ts'
  },
  {
    name: 'a cut is decided when only its digest is known',
    rule: 'M3',
    file: 'membership/consensus/consensus.ts',
    find: 'if (cut === undefined) {\nthis.#state.fetchCut(digest, quorum)',
    replace: 'if (digest.length === 0) {\nthis.#state.fetchCut(digest, quorum)',
    test: 'test/unit/membership/consensus/consensus.test.ts'
  },
  {
    name: 'a vote is sent before it is on disk',
    rule: 'M4',
    file: 'membership/consensus/consensus.ts',
    find: 'token: state.messages.hold() })',
    replace: 'token: 0 })\nthis.#deliver(now, state.messages.take())',
    test: 'test/unit/membership/consensus/consensus.test.ts'
  },
  {
    name: 'restarted processes start ballots without a majority',
    rule: 'M4',
    file: 'membership/restart/quorum.ts',
    find: ' || alive + back < classicQuorum) {',
    replace: ') {',
    test: 'test/unit/membership/restart/restart.test.ts'
  },
  {
    name: 'one broken connection among three members removes a member',
    rule: 'M5',
    file: 'membership/cut-detection/tally.ts',
    find: 'const scaledLow = Math.max(2, Math.ceil((low * observerCount) / ringCount))',
    replace: 'const scaledLow = Math.max(1, Math.ceil((low * observerCount) / ringCount))',
    test: 'test/unit/membership/cut-detection/cut-detector.test.ts'
  },
  {
    name: 'a joiner that few observers can reach blocks removals',
    rule: 'M6',
    file: 'membership/cut-detection/cut-detector.ts',
    find: 'if (now < this.#delayUntilMs) return true',
    replace: 'return true',
    test: 'test/unit/membership/cut-detection/cut-detector.test.ts'
  },
  {
    name: 'a removal that stays between L and H blocks every cut',
    rule: 'M7',
    file: 'membership/cut-detection/tally-timeouts.ts',
    find: 'const SETTLE_TIMEOUTS = 2',
    replace: 'const SETTLE_TIMEOUTS = Infinity',
    test: 'test/unit/membership/cut-detection/cut-detector.test.ts'
  },
  {
    name: 'a leaving member stops when a single voter knows of its removal',
    rule: 'M9',
    file: 'membership/leaving/leave-protocol.ts',
    find: 'return knowing.length >= after.majority',
    replace: 'return knowing.length > 0',
    test: 'test/unit/membership/leaving/leaving.test.ts'
  },
  {
    name: 'a removed node claims that the lost voters are back',
    rule: 'M17',
    file: 'store/server/admin/recovery.ts',
    find: "membership.status === 'removed'",
    replace: 'false',
    test: 'test/sim/store/failures/lost-quorum.test.ts'
  },
  {
    name: 'a new member does not offer its configuration',
    rule: 'M11',
    file: 'membership/joining/admission.ts',
    find: 'if (first) this.#offer(view)',
    replace: '',
    test: 'test/unit/membership/joining/spread.test.ts'
  },
  {
    name: 'gossip sends a neighbour only the first report about a subject',
    rule: 'M11',
    file: 'membership/dissemination/gossip.ts',
    find: 'for (const neighbour of this.#neighbours) neighbour.reports.add(added.entry)',
    replace:
      'for (const neighbour of this.#neighbours) if (added.fresh === added.entry.mask) neighbour.reports.add(added.entry)',
    test: 'test/unit/membership/dissemination/gossip-broadcaster.test.ts'
  },
  {
    name: 'a decision is applied without a quorum',
    rule: 'M12',
    file: 'membership/consensus/decision.ts',
    find: 'if (voters.length < quorum) refuse(',
    replace: 'if (voters.length < 0) refuse(',
    test: 'test/unit/membership/view-change/history.test.ts'
  },
  {
    name: 'repeated metadata updates delay joins and removals',
    rule: 'M13',
    file: 'membership/cut-detection/metadata-updates.ts',
    find: 'this.#openAtMs = now + this.#tuning.batchWindowMs',
    replace: 'this.#openAtMs = now',
    test: 'test/unit/membership/cut-detection/updates.test.ts'
  },
  {
    name: 'a bootstrap vote is sent before it is on disk',
    rule: 'M15',
    file: 'membership/bootstrap/acceptor.ts',
    find: 'if (this.#unwritten === undefined) send()\nelse this.#held.push({ token: this.#unwritten, send })',
    replace: 'send()',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'a restart forgets the bootstrap vote',
    rule: 'M15',
    file: 'membership/bootstrap/vote.ts',
    find: 'new BootstrapAcceptor(record, out)',
    replace: 'new BootstrapAcceptor(undefined, out)',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'a bare majority bootstraps a cluster',
    rule: 'M15',
    file: 'membership/bootstrap/quorum.ts',
    find: 'Math.floor((processes + 3) / 2)',
    replace: 'Math.floor(processes / 2) + 1',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'a bootstrap proposer ignores an accepted configuration',
    rule: 'M15',
    file: 'membership/bootstrap/proposal.ts',
    find: 'this.#latest?.configuration ?? this.#newConfiguration()',
    replace: 'this.#newConfiguration()',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'a restarted member votes to bootstrap another cluster',
    rule: 'M15',
    file: 'membership/lifecycle.ts',
    find: 'const votes = !found && stored === undefined && clusterId',
    replace: 'const votes = !found && clusterId',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'fresh processes bootstrap a cluster while half of their seeds are silent',
    rule: 'M15',
    file: 'membership/bootstrap/quorum.ts',
    find: 'Math.min(minority, tooFewToBootstrap)',
    replace: 'Math.min(seeds, tooFewToBootstrap + 2)',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'the seed quorum is only checked when a bootstrap ballot starts',
    rule: 'M15',
    file: 'membership/bootstrap/quorum.ts',
    find: ' && count(this.#input.seedStores) >= this.seeds',
    replace: '',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'any majority of a grown seed list is a bootstrap quorum',
    rule: 'M15',
    file: 'membership/bootstrap/quorum.ts',
    find: 'Math.min(minority, tooFewToBootstrap)',
    replace: 'Math.min(minority, seeds + tooFewToBootstrap)',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'the bootstrap quorum is computed from a stale seed list',
    rule: 'M15',
    file: 'membership/bootstrap/vote.ts',
    find: 'Math.max(count, this.#candidates.othersSeedCount(now))',
    replace: 'count',
    test: 'test/sim/membership/bootstrap.test.ts'
  },
  {
    name: 'a voter that has voted confirms the configuration',
    rule: 'M16',
    file: 'membership/consensus/consensus.ts',
    find: 'this.#decision === undefined && vote === undefined && accepted === undefined',
    replace: 'this.#decision === undefined && accepted === undefined',
    test: 'test/unit/membership/consensus/consensus-safety.test.ts'
  },
  {
    name: 'a voter that has accepted a cut confirms the configuration',
    rule: 'M16',
    file: 'membership/consensus/consensus.ts',
    find: 'this.#decision === undefined && vote === undefined && accepted === undefined',
    replace: 'this.#decision === undefined && vote === undefined',
    test: 'test/unit/membership/consensus/consensus-safety.test.ts'
  },
  {
    name: 'responses from an earlier round confirm the configuration',
    rule: 'M16',
    file: 'membership/view-change/confirmation.ts',
    find: 'round !== this.#round || ',
    replace: '',
    test: 'test/sim/membership/confirm.test.ts'
  },
  {
    name: 'a joiner that crashes before admission is treated as never connected',
    rule: 'M10',
    file: 'membership/detection/monitor.ts',
    find: 'const wasOpen = isOpen || this.#reached.has(subject.id)',
    replace: 'const wasOpen = isOpen',
    test: 'test/sim/membership/joins.test.ts'
  },
  {
    name: 'a subject that is waiting for its first connection is probed late after a crash',
    rule: 'M10',
    file: 'membership/detection/monitor.ts',
    find: '    edge.heldUntilMs = -Infinity\n',
    replace: '',
    test: 'test/unit/membership/detection/monitor.test.ts'
  },
  {
    name: 'a member probes whenever it is probed, however recent its last probe was',
    rule: 'M10',
    file: 'membership/detection/monitor.ts',
    find: 'this.#nextBeatMs(now) - now > probeIntervalMs * ALIGN_FRACTION',
    replace: 'this.#nextBeatMs(now) < now',
    test: 'test/unit/membership/detection/monitor.test.ts'
  },
  {
    name: 'an extra probe after a closed connection shifts all later probes',
    rule: 'M10',
    file: 'membership/detection/hard-evidence.ts',
    find: 'nextOnGrid(fromMs, this.#originMs, probeIntervalMs)',
    replace: 'nextOnGrid(fromMs, now, probeIntervalMs)',
    test: 'test/unit/membership/detection/monitor.test.ts'
  }
]
