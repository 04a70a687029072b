/** Flushes connections at the end of the turn, so that the messages of a turn share one frame. */
import { onNextTurn } from '../../environment/system.ts'
import { TurnEndTask } from '../../environment/turn-end.ts'
import type { Connection } from './connection.ts'

export class FlushSchedule {
  #scheduled: Connection[] = []
  /** Sockets belong to the real event loop, whatever the transport's clock. */
  readonly #task = new TurnEndTask({ afterTurn: onNextTurn }, 'sockets', () => this.flush())

  add(connection: Connection): void {
    if (connection.isFlushScheduled) return
    connection.isFlushScheduled = true
    this.#scheduled.push(connection)
    this.#task.schedule()
  }

  flush(): void {
    const scheduled = this.#scheduled
    this.#scheduled = []
    for (const connection of scheduled) {
      connection.isFlushScheduled = false
      connection.flush()
    }
  }
}
