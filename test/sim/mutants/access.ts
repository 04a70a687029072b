/** Mutants of access control. */
import type { Mutant } from './mutant.ts'

export const ACCESS_MUTANTS: readonly Mutant[] = [
  {
    name: 'a proof does not cover the role of its sender',
    rule: 'A1',
    file: 'membership/transport/access/handshake.ts',
    find: 'JSON.stringify([role, offer.nonce,',
    replace: 'JSON.stringify([role.length > 0, offer.nonce,',
    test: 'test/unit/membership/transport/access/handshake.test.ts'
  },
  {
    name: 'a proof does not cover the nonce of the acceptor',
    rule: 'A1',
    file: 'membership/transport/access/handshake.ts',
    find: 'offer.nonce, challenge.nonce, offer.address',
    replace: 'offer.nonce, offer.address',
    test: 'test/unit/membership/transport/access/handshake.test.ts'
  },
  {
    name: 'a proof does not cover the nonce of the dialler',
    rule: 'A1',
    file: 'membership/transport/access/handshake.ts',
    find: 'offer.nonce, challenge.nonce, offer.address',
    replace: 'challenge.nonce, offer.address',
    test: 'test/unit/membership/transport/access/handshake.test.ts'
  },
  {
    name: 'a dialler trusts an acceptor without a proof',
    rule: 'A1',
    file: 'membership/transport/access/handshake.ts',
    find: 'if (proved.length === 0) return this.#finish(failed)',
    replace: '',
    test: 'test/unit/membership/transport/access/handshake.test.ts'
  },
  {
    name: 'a node proves the secret through a process that passes the handshake on',
    rule: 'A1',
    file: 'membership/transport/access/handshake.ts',
    find: 'if (this.#token === undefined && !isDirect) return { redial: frame.address }',
    replace: 'void isDirect',
    test: 'test/unit/membership/transport/access/transport.test.ts'
  },
  {
    name: 'a token holder may claim the address of a node',
    rule: 'A1',
    file: 'membership/transport/access/handshake.ts',
    find: "if (address !== undefined) return { reason: 'a node must",
    replace: "if (address === '') return { reason: 'a node must",
    test: 'test/unit/membership/transport/access/handshake.test.ts'
  },
  {
    name: 'a connection moves to a WebSocket with other credentials',
    rule: 'A1',
    file: 'membership/transport/websocket/socket-switch.ts',
    find: 'connection === undefined || !isSamePeer(attempt.authentication, connection.authentication)',
    replace: 'connection === undefined',
    test: 'test/unit/membership/transport/access/transport.test.ts'
  },
  {
    name: 'any trusted certificate counts as that of a node',
    rule: 'A1',
    file: 'membership/transport/access/authenticator.ts',
    find: '.checkHost(name, options) !== undefined',
    replace: ".checkHost(name, options) !== ''",
    test: 'test/unit/membership/transport/access/transport.test.ts'
  },
  {
    name: 'a stand-in accepts datagrams without a valid signature',
    rule: 'A1',
    file: 'membership/detection/stand-in/messages.ts',
    find: 'if (acceptsUnsigned) return true',
    replace: 'if (acceptsUnsigned || signatures > 0) return true',
    test: 'test/unit/membership/transport/access/handshake.test.ts'
  },
  {
    name: 'a token holder may use the channels of nodes',
    rule: 'A2',
    file: 'membership/transport/websocket/connection.ts',
    find: 'if (!this.#hasNodeRights && channel !== CHANNELS.client)',
    replace: 'if (!this.#hasNodeRights && channel === CHANNELS.membership)',
    test: 'test/unit/membership/transport/access/transport.test.ts'
  },
  {
    name: 'a token holder may send the messages of services',
    rule: 'A2',
    file: 'store/server/access/gate.ts',
    find: 'return missing === undefined',
    replace: 'return true',
    test: 'test/unit/store/server/access/cluster.test.ts'
  },
  {
    name: 'the writes of a bundle lose their token',
    rule: 'A3',
    file: 'store/server/node/handlers/client-handler.ts',
    find: 'else this.#accept(request, remote, form)',
    replace: 'else this.#accept(request, { ...remote, principal: undefined }, form)',
    test: 'test/unit/store/server/access/cluster.test.ts'
  },
  {
    name: 'a watch is opened without a check of its token',
    rule: 'A3',
    file: 'store/server/node/watch/handler.ts',
    find: 'const refusal = this.#gate.check(remote, request)',
    replace: 'const refusal = this.#gate.check({}, request)',
    test: 'test/unit/store/server/access/cluster.test.ts'
  },
  {
    name: "the watch of a lock's waiter shows users' keys",
    rule: 'A3',
    file: 'store/server/node/watch/entry-changes.ts',
    find: 'isInternalKey(key) === (this.#lock !== undefined)',
    replace: '(this.#lock !== undefined || !isInternalKey(key))',
    test: 'test/unit/store/server/access/records.test.ts'
  },
  {
    name: "the command of a lock or a queue may use users' keys",
    rule: 'A4',
    file: 'store/server/commands/run.ts',
    find: 'else if (!isInternalKeyText(name))',
    replace: 'else if (key.length === 0)',
    test: 'test/unit/store/server/access/records.test.ts'
  },
  {
    name: 'a range may end beyond the prefix of its token',
    rule: 'A3',
    file: 'store/server/access/grants.ts',
    find: '(to !== null && compareKeys(to, end) <= 0)',
    replace: 'to !== null',
    test: 'test/unit/store/server/access/authorize.test.ts'
  },
  {
    name: 'a token for the prefix of internal keys covers every lock',
    rule: 'A3',
    file: 'store/server/access/grants.ts',
    find: 'if (hasPrefix(name, this.#prefixes[access]))',
    replace: 'if (hasPrefix(name, this.#prefixes[access]) || hasPrefix(key, this.#prefixes[access]))',
    test: 'test/unit/store/server/access/authorize.test.ts'
  },
  {
    name: 'a built-in command needs only a token that reads its key',
    rule: 'A4',
    file: 'store/server/access/authorize.ts',
    find: "isExpected ? grants.key('write', key)",
    replace: "isExpected ? grants.key('read', key)",
    test: 'test/unit/store/server/access/authorize.test.ts'
  },
  {
    name: 'an HTTP batch checks its token against the first key only',
    rule: 'A4',
    file: 'store/http/data/keys.ts',
    find: 'for (const { type, key } of operations) requireAccess',
    replace: 'for (const { type, key } of operations.slice(0, 1)) requireAccess',
    test: 'test/unit/store/server/access/cluster.test.ts'
  },
  {
    name: 'an HTTP read of several keys checks its token against the first key only',
    rule: 'A4',
    file: 'store/http/handler.ts',
    find: 'for (const key of keys) requireAccess',
    replace: 'for (const key of keys.slice(0, 1)) requireAccess',
    test: 'test/unit/store/server/access/cluster.test.ts'
  },
  {
    name: 'a revoked token is still accepted',
    rule: 'A5',
    file: 'membership/transport/access/authenticator.ts',
    find: 'if (this.#revoked.includes(token))',
    replace: "if (this.#revoked.includes(''))",
    test: 'test/unit/store/server/access/cluster.test.ts'
  },
  {
    name: 'a node that learns of no revocation serves keys to tokens over HTTP',
    rule: 'A5',
    file: 'store/http/base/access.ts',
    find: 'if (usesKeys && !this.#node.followsCluster)',
    replace: 'if (usesKeys && this.#node === undefined)',
    test: 'test/unit/store/server/access/failed-node.test.ts'
  },
  {
    name: 'nodes do not prove a new secret on their open connections',
    rule: 'A5',
    file: 'membership/transport/websocket/peers.ts',
    find: 'if (this.#hasOldProof(connection)) this.#socketSwitch.onStalled(connection)',
    replace: 'connection.authentication = { ...authentication, secrets: authenticator.settings.keyring!.secrets }',
    test: 'test/unit/store/server/access/rotation.test.ts'
  }
]
