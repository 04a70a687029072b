/**
 * Flushes connections once per event loop turn, after all other ready work, so that the messages of a turn share one
 * frame.
 */
import { onNextTurn } from '../../environment/system.ts'
import type { Connection } from './connection.ts'

export class FlushSchedule {
  #scheduled: Connection[] = []

  add(connection: Connection): void {
    if (connection.isFlushScheduled) return
    connection.isFlushScheduled = true
    this.#scheduled.push(connection)
    if (this.#scheduled.length === 1)
      onNextTurn(() => {
        this.flush()
      })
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
