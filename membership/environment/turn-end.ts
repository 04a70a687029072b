/**
 * The end of a turn of the event loop. A process first handles all input that one poll has delivered, and only collects
 * the output. The turn then ends in these stages, so that it yields one message per peer and one frame of the log:
 *
 * | Stage      | Its tasks                                                                             |
 * | ---------- | ------------------------------------------------------------------------------------- |
 * | `work`     | Finish what the inputs have begun, which may produce messages and log records         |
 * | `messages` | Pack the output for each peer and client, and pass it to the transport                |
 * | `sockets`  | Write the transport's frames                                                          |
 * | `log`      | Start the log's write. It comes last, because a peer has its own write still to start |
 *
 * The `work` stage runs twice, with all promise callbacks in between. Apart from that, a task that is scheduled during
 * its own stage or a later one runs in the next turn, so no task can keep the event loop from polling.
 *
 * Owns the scheduled tasks of each event loop.
 */
import { captureContext } from './async-context.ts'
import type { Clock } from './environment.ts'
import { inMicrotask, onNextTurn } from './system.ts'

const STAGES = ['work', 'messages', 'sockets', 'log'] as const
type TurnStage = (typeof STAGES)[number]

type Task = () => void
type TurnClock = Pick<Clock, 'afterTurn'>

class TurnEnd {
  readonly #afterTurn: (callback: () => void) => void
  /** The scheduled tasks of each stage. */
  readonly #stages: Task[][] = STAGES.map(() => [])
  /** True from the first scheduled task until the last stage has run. */
  #isDue = false

  constructor(afterTurn: (callback: () => void) => void) {
    this.#afterTurn = afterTurn
  }

  add(stage: number, task: Task): void {
    this.#stages[stage]!.push(task)
    if (!this.#isDue) this.#schedule()
  }

  /** Node.js runs both callbacks in the same turn, and all promise callbacks between them. */
  #schedule(): void {
    this.#isDue = true
    this.#afterTurn(this.#begin)
    this.#afterTurn(this.#finish)
  }

  readonly #begin = (): void => runTasks(this.#stages[0]!)

  readonly #finish = (): void => {
    const stages = this.#stages
    try {
      for (const tasks of stages) if (tasks.length > 0) runTasks(tasks)
    } finally {
      this.#isDue = false
      if (stages.some(hasTasks)) this.#schedule()
    }
  }
}

const hasTasks = (tasks: readonly Task[]): boolean => tasks.length > 0

/** Runs and removes the tasks that are in the list now. If one throws, the others stay, for they may be another node's. */
function runTasks(tasks: Task[]): void {
  for (let left = tasks.length; left > 0; left--) tasks.shift()!()
}

/** All real clocks and sockets of a thread share its event loop. Any other clock stands for an event loop of its own. */
const realTurnEnd = new TurnEnd(onNextTurn)
const otherTurnEnds = new WeakMap<TurnClock, TurnEnd>()

function turnEndOf(clock: TurnClock): TurnEnd {
  if (clock.afterTurn === onNextTurn) return realTurnEnd
  return otherTurnEnds.getOrInsertComputed(clock, () => new TurnEnd(clock.afterTurn?.bind(clock) ?? inMicrotask))
}

/**
 * Work that runs once at the end of each turn in which it was scheduled. It has the async context of its creation.
 * Otherwise it would inherit that of the turn's first task, and a node's errors could pass for those of a user's command.
 */
export class TurnEndTask {
  readonly #turnEnd: TurnEnd
  readonly #stage: number
  readonly #run: Task
  #isScheduled = false

  /** @param clock if it has no `afterTurn`, a turn ends in the next microtask */
  constructor(clock: TurnClock, stage: TurnStage, run: Task) {
    this.#turnEnd = turnEndOf(clock)
    this.#stage = STAGES.indexOf(stage)
    const inContext = captureContext()
    this.#run = () => {
      this.#isScheduled = false
      inContext(run)
    }
  }

  /** Does nothing if the task is already scheduled, and has not started. */
  schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#turnEnd.add(this.#stage, this.#run)
  }
}
