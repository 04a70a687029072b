/**
 * `coterie status --watch`: prints view changes, changes of health and the progress of moves, until it is interrupted.
 *
 * Owns: one client, which follows the membership, so it outlives the nodes that the user has named.
 */
import { whenAborted } from '../../../membership/base/index.ts'
import { createSystemClock, delay } from '../../../membership/environment/index.ts'
import { STATUS_TIMEOUT_MS } from '../../health/cluster-report.ts'
import type { NodeExplanation } from '../../health/status.ts'
import { StoreError } from '../../base/errors.ts'
import type { Runner } from '../../client/calls/runner.ts'
import { fetchReportOfNode } from '../../client/node-report.ts'
import { inspectMembers } from '../../client/wait.ts'
import { ClusterFeed, type FetchChange, type ProgressEvent, type ViewChangeEvent } from '../cluster/cluster-feed.ts'
import type { Terminal } from '../base/command.ts'
import { type ClusterTarget, reach, withRunner } from '../cluster/connection.ts'
import { fitLine, ProgressBar } from '../base/progress-bar.ts'
import { jsonLine, printableLine } from '../base/text.ts'

/** The delay between two inspections. */
const POLL_MS = 500
/** The minimum time between two lines of progress in the same phase. */
const LINE_MS = 5000

/** Prints the events. On a terminal, progress within a phase redraws the last line instead of adding lines. */
class EventPrinter {
  readonly #terminal: Terminal
  readonly #json: boolean
  readonly #bar: ProgressBar | undefined
  #last: { readonly phase: string; readonly summary: string; readonly atMs: number } | undefined

  constructor(terminal: Terminal, json: boolean) {
    this.#terminal = terminal
    this.#json = json
    const isLive = !json && terminal.interactive === true && terminal.statusLine !== undefined
    this.#bar = isLive ? new ProgressBar(terminal) : undefined
  }

  print(event: ViewChangeEvent | ProgressEvent): void {
    const time = new Date()
    const text = event.event === 'view-change' ? `epoch ${event.epoch}: ${event.summary}` : event.summary
    this.#bar?.erase()
    this.#terminal.out(
      this.#json ? jsonLine({ ...event, time: time.toISOString() }) : `${time.toTimeString().slice(0, 8)}  ${text}`
    )
  }

  /** @param findings the kinds of the current findings */
  progress(event: ProgressEvent, findings: readonly string[]): void {
    const { epoch, state, balanced, summary } = event
    const [phase, last, atMs] = [[epoch, state, balanced, ...new Set(findings)].join(), this.#last, performance.now()]
    this.#bar?.show(columns => fitLine(printableLine(balanced ? 'watching; press Ctrl-C to stop' : summary), columns))
    const isDue = this.#bar === undefined && summary !== last?.summary && atMs - (last?.atMs ?? 0) >= LINE_MS
    if (phase === last?.phase && !isDue) return
    this.#last = { phase, summary, atMs }
    if (this.#json || summary !== last?.summary) this.print(event)
  }

  close(): void {
    this.#bar?.close()
  }
}

const changeFetcher =
  (runner: Runner, signal: AbortSignal): FetchChange =>
  async (node, epoch) => {
    try {
      const explanation = await runner.ask(node, { kind: 'explain', epoch }, { deadlineMs: STATUS_TIMEOUT_MS, signal })
      return (explanation as NodeExplanation | null)?.change
    } catch (error) {
      if (error instanceof StoreError && !signal.aborted) return undefined
      throw error
    }
  }

/** @throws {StoreError} STORE_NO_SEED if no node responds at the start; a refusal of the token; {ReaderGone} */
export function watchCluster(target: ClusterTarget, terminal: Terminal, json: boolean): Promise<void> {
  return withRunner(target.nodes, target, async runner => {
    const [clock, signal] = [createSystemClock(), terminal.interruption()]
    const printer = new EventPrinter(terminal, json)
    // A refresh of the view takes no signal.
    const unlisten = whenAborted(signal, () => runner.close())
    try {
      const { epoch } = await reach(target, runner.refresh(target.deadlineMs))
      const feed = new ClusterFeed(epoch, target.nodes, changeFetcher(runner, signal))
      while (!signal.aborted) {
        const found = await inspectMembers(runner, { goal: 'balanced', clock, signal, rebalances: 'recent' }, node =>
          fetchReportOfNode(node, target, signal)
        )
        for await (const change of feed.viewChanges(found)) printer.print(change)
        // The health of an outdated view would contradict the view change that was just printed.
        if (found.epoch >= runner.router.view!.epoch)
          printer.progress(
            feed.progress(found),
            found.health.findings.map(({ kind }) => kind)
          )
        await terminal.drained?.()
        await delay(clock, POLL_MS)
      }
    } catch (error) {
      // An interrupt is the normal way to stop.
      if (!signal.aborted || !(error instanceof StoreError)) throw error
    } finally {
      unlisten()
      printer.close()
    }
  })
}
