/** Mutants of the handling of partial partitions. */
import type { Mutant } from './mutant.ts'

const MODEL = 'test/unit/store/protocol/cluster/majorities.test.ts'
const DETECTOR = 'test/unit/membership/cut-detection/cut-detector.test.ts'
const CLUSTERS = 'test/sim/membership/partial-partitions.test.ts'

export const DISPUTE_MUTANTS: readonly Mutant[] = [
  {
    name: 'a witness reinforces the reports of the other side',
    rule: 'M21',
    file: 'membership/cut-detection/alerting.ts',
    find: "this.#callbacks.hearing(subject) !== 'well' && ",
    replace: '',
    test: CLUSTERS
  },
  {
    name: 'no member passes on the reports of the other side',
    rule: 'M21',
    file: 'membership/cut-detection/alerting.ts',
    find: 'electorate.size > this.#tuning.unicastMembersMax',
    replace: 'electorate.size > 0',
    test: CLUSTERS
  },
  {
    name: 'both sides of a cut within one zone are removed',
    rule: 'M21',
    file: 'membership/cut-detection/disputes.ts',
    find: 'zone.has(observer) !== zone.has(subject)',
    replace: 'zone.has(observer) || zone.has(subject)',
    test: DETECTOR
  },
  {
    name: 'a side is removed although a partition already lacks a replica',
    rule: 'M21',
    file: 'store/protocol/cluster/majorities.ts',
    find: '!away.has(store) && ',
    replace: '(away.has(store) || true) && ',
    test: MODEL
  },
  {
    name: 'a spared member is removed when the reports of its own side lapse',
    rule: 'M21',
    file: 'membership/cut-detection/removal-tallies.ts',
    find: "tally.stage = 'stale'",
    replace: "tally.stage = 'counted'",
    test: DETECTOR
  },
  {
    name: 'a member gives up on its majority before its sample is complete',
    rule: 'M14',
    file: 'membership/detection/majority-contact.ts',
    find: 'const lostAtMs = Math.max(',
    replace: 'const lostAtMs = Math.min(',
    test: 'test/unit/membership/detection/majority-contact.test.ts'
  }
]
