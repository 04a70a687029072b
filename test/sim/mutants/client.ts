/** Mutants of the client and commands. */
import type { Mutant } from './mutant.ts'

export const CLIENT_MUTANTS: readonly Mutant[] = [
  {
    name: 'a client accepts responses from another cluster',
    rule: 'S13',
    file: 'store/client/routing/router.ts',
    find: 'return cluster !== this.#cluster && ',
    replace: 'return cluster < 0 && ',
    test: 'test/unit/store/client/routing/cluster.test.ts'
  },
  {
    name: 'a client accepts the cluster of the first seed that responds',
    rule: 'S13',
    file: 'store/client/routing/view-updates.ts',
    find: 'if (hasJustFailed) continue',
    replace: 'if (hasJustFailed || seed !== from) continue',
    test: 'test/unit/store/client/routing/cluster.test.ts'
  },
  {
    name: 'a client does not list its unreachable nodes',
    rule: 'S4',
    file: 'store/client/routing/relays.ts',
    find: 'if (unreachable.length === 0) return undefined',
    replace: 'if (unreachable.length >= 0) return undefined',
    test: 'test/unit/store/client/routing/relays.test.ts'
  },
  {
    name: 'a held lock is granted to another client',
    rule: 'S10',
    file: 'store/server/commands/built-in/lock.ts',
    find: 'if (!isHeld(record) && (this.#queue[0]',
    replace: 'if ((this.#queue[0]',
    test: 'test/unit/store/client/locks/locks.test.ts'
  },
  {
    name: 'a held lock is not renewed',
    rule: 'S10',
    file: 'store/client/locks/held-lock.ts',
    find: 'version) this.#hold(leftMs)',
    replace: 'version)',
    test: 'test/unit/store/client/locks/locks.test.ts'
  },
  {
    name: 'a free lock is granted out of order',
    rule: 'queue',
    file: 'store/server/commands/built-in/lock.ts',
    find: '(this.#queue[0]?.id ?? holder) === holder',
    replace: 'true',
    test: 'test/sim/store/primitives/locks.test.ts'
  },
  {
    name: 'a skipped waiter loses its place',
    rule: 'queue',
    file: 'store/server/commands/built-in/lock.ts',
    find: 'earlierTicket ?? this.#lastTicket + 1',
    replace: 'this.#lastTicket + 1',
    test: 'test/sim/store/primitives/locks.test.ts'
  },
  {
    name: 'every roll call includes all waiters',
    rule: 'queue',
    file: 'store/server/commands/built-in/lock.ts',
    find: '!waiter.hasAnswered || groups.has(groupOf(waiter.id))',
    replace: 'true',
    test: 'test/sim/store/primitives/locks.test.ts'
  },
  {
    name: 'a roll call includes only the waiters ahead',
    rule: 'queue',
    file: 'store/server/commands/built-in/lock.ts',
    find: 'waiter.isSuspect = !waiter.hasAnswered || ',
    replace: 'waiter.isSuspect = ',
    test: 'test/sim/store/primitives/locks.test.ts'
  },
  {
    name: 'a group vouches for calls that have ended',
    rule: 'queue',
    file: 'store/server/commands/built-in/lock.ts',
    find: 'of this.#queue.slice(index))',
    replace: 'of this.#queue)',
    test: 'test/sim/store/primitives/locks.test.ts'
  },
  {
    name: 'all waiters act at once when a lock expires',
    rule: 'queue',
    file: 'store/client/locks/waiter-group.ts',
    find: 'const still = due.groupsAhead > 0 ? await this.#findDue(signal) : due',
    replace: 'const still = due',
    test: 'test/sim/store/primitives/locks.test.ts'
  },
  {
    name: 'a job runs in every process',
    rule: 'S9',
    file: 'store/server/commands/built-in/claim.ts',
    find: 'last?.claimant === claimant',
    replace: 'last !== undefined',
    test: 'test/unit/store/client/locks/locks.test.ts'
  },
  {
    name: 'the error of a command is returned without being logged',
    rule: 'S9',
    file: 'store/server/commands/runner.ts',
    find: 'if (result === undefined || follower',
    replace:
      "if (failed) this.#finish(job, { kind: 'ran', outcome, seq: 0 })\nelse if (result === undefined || follower",
    test: 'test/unit/store/server/commands/runner.test.ts'
  }
]
