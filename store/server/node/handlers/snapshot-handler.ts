/**
 * Handles the requests of snapshots and backups. They are addressed to this node and not to a partition, so they are
 * never redirected or relayed. The handler validates them, and passes them to the host's snapshot server.
 */
import type { Log, Remote } from '../../../../membership/environment/index.ts'
import { partitionOf } from '../../../../ring/index.ts'
import { callerOf, logClear } from '../../admin/admin-log.ts'
import type { Respond, SnapshotServer } from '../../partitions/reads/snapshot-server.ts'
import type { SnapshotRequest } from '../../../protocol/client-messages.ts'
import { isInternalKey } from '../../../protocol/records/internal-keys.ts'
import { clampRange } from '../../../protocol/key-limit.ts'
import type { Responder, ResponseForm } from '../calls/responder.ts'
import type { AgreedView } from '../calls/view-handler.ts'
import { RESTORING } from './restore-gate.ts'

export class SnapshotHandler {
  readonly #server: SnapshotServer
  readonly #responder: Responder
  readonly #log: Log
  /** The connections that have read a backup. Each is logged once. */
  readonly #backups = new WeakSet<Remote>()

  constructor(server: SnapshotServer, responder: Responder, log: Log) {
    this.#server = server
    this.#responder = responder
    this.#log = log
  }

  handle(request: SnapshotRequest, remote: Remote, _form: ResponseForm, { state }: AgreedView): void {
    const responder = this.#responder
    const server = this.#server
    const { partitions, keyBytesMax } = state
    const expects = request.kind === 'snapshot' ? undefined : request.expects
    const reservation = expects === undefined ? undefined : responder.budget.reserve(remote, expects)
    const respond: Respond = response => {
      const body = response.kind === 'error' ? { ...response, epoch: responder.epoch } : response
      responder.send(remote, request.request, body, 'named', request.request, reservation)
    }
    const isClose = request.kind === 'snapshot' && request.step.kind === 'close'
    if (state.controls.restore?.phase === 'writing' && !isClose) return respond(responder.error(...RESTORING))
    if (request.kind === 'snapshot') return server.step(request.step, tag => partitionOf(tag, partitions), respond)
    if (expects !== undefined && reservation === undefined) return respond(responder.overBudget(remote, expects))
    if (request.kind === 'snapshotScan') {
      if (request.scan.clears !== undefined) logClear(this.#log, callerOf(remote), request.scan.clears)
      return server.readPage(request.pin, clampRange(request.scan, keyBytesMax), respond)
    }
    const keys = request.kind === 'backupRead' ? [request.from] : request.keys
    const largeKey = keys.find(key => key.length > keyBytesMax)
    if (largeKey !== undefined) {
      const message = `a key has ${largeKey.length} bytes, but the storage engine of some nodes in this cluster allows at most ${keyBytesMax}`
      return respond(responder.error('STORE_INVALID_KEY', message))
    }
    if (request.kind === 'backupRead') {
      if (!this.#backups.has(remote))
        this.#log.info({ action: 'backup', caller: callerOf(remote) }, 'asked for a backup')
      this.#backups.add(remote)
      return server.readBackupPage(request.pin, request.of, request.from, request.filter, respond)
    }
    if (keys.some(isInternalKey))
      return respond(responder.error('STORE_INVALID_KEY', 'a key is reserved for internal records'))
    const wanted = keys.map(key => ({ partition: partitionOf(key, partitions), key }))
    server.readKeys(request.pin, wanted, request.keysOnly === true, respond)
  }
}
