/**
 * Batches the responses to a bundle of writes: responses that become ready in the same task are sent as one message. It
 * does not wait for the rest of the bundle, so a slow partition does not delay the others.
 */
import { inMicrotask, type Remote } from '../../membership/environment/index.ts'
import { packResponses } from '../protocol/bundles.ts'

export function bundledRemote(remote: Remote): Remote {
  let responses: unknown[] = []
  return {
    address: remote.address,
    origin: remote.origin,
    principal: remote.principal,
    connectionId: remote.connectionId,
    queuedBytes: () => remote.queuedBytes(),
    reply: (response, stream) => {
      if (responses.push(response) > 1) return
      inMicrotask(() => {
        const ready = responses
        responses = []
        remote.reply(packResponses(ready), stream)
      })
    }
  }
}
