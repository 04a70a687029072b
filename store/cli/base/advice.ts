/**
 * Maps error codes to advice, which is printed after the message and returned as `next` in the JSON output.
 *
 * Pure.
 */
import { FULL_STOP_STEPS, parseRefusal } from '../../../membership/base/index.ts'
import type { MembershipErrorCode, TransportErrorCode } from '../../../membership/index.ts'
import type { StoreErrorCode } from '../../base/errors.ts'
import { codeOf, UsageError } from './command.ts'

interface ErrorContext {
  /** The CLI command that failed. */
  readonly command: string
  /** The address of the node that the command contacted, or would have contacted. */
  readonly node: string
}

type Advice = string | ((context: ErrorContext, error: unknown) => string)

const checkStatus = ({ node }: ErrorContext): string => `check the cluster with coterie status --node ${node}`
const seeHelp = ({ command }: ErrorContext): string => `see coterie ${command} --help`
const RETRY = 'try again'
const TLS = 'if the message mentions TLS or a certificate, check --tls-ca, --tls-cert and --tls-key'
const REPORT = 'this is a bug in Coterie: please report it and include this message'

/** Advice for a failed operation that may still have taken effect. */
const afterUnknownOutcome = (context: ErrorContext, error: unknown): string => {
  const { definite = true } = error as { definite?: boolean }
  return definite
    ? checkStatus(context)
    : `the operation may have taken effect: read before you retry; ${checkStatus(context)}`
}

const afterRefusedCredentials = (_: ErrorContext, error: unknown): string => {
  const { revokedToken, unknownSecret } = parseRefusal((error as Error).message)
  if (revokedToken)
    return 'create a token with another name, because new tokens with this name are refused too; coterie revoke <name> --undo accepts the name again'
  if (unknownSecret)
    return "the secret has been rotated, or belongs to another cluster: pass the nodes' current secret to --secret-file, or create a new token with it"
  return 'pass a valid token with --token-file or COTERIE_TOKEN, or the secret with --secret-file, or neither if the cluster has no secret; coterie token creates a token'
}

const afterRefusedJoin = (_: ErrorContext, error: unknown): string => {
  const { partitions, abandonedStore, copiedDirectory, olderCluster } = parseRefusal((error as Error).message)
  if (olderCluster) return FULL_STOP_STEPS
  if (partitions !== undefined)
    return `start the node on the same directory with --partitions ${partitions}, or without that option`
  return abandonedStore || copiedDirectory
    ? 'start the node with an empty --directory and a --seed; it copies its data from the other nodes'
    : 'change the options named in the message, or install the release that the other nodes run'
}

const afterTooFewStores = ({ command, node }: ErrorContext, error: unknown): string => {
  const { replicas } = parseRefusal((error as Error).message)
  const shrink = replicas === undefined ? '' : `, or run coterie replicas ${replicas} --node ${node} and try again`
  const advice = `add a node or restart a missing one first${shrink}`
  if (command !== 'leave') return advice
  return (
    `${advice}; with --now the node leaves anyway, and keys that depend on it become unavailable; ` +
    'to dissolve the cluster, name all its nodes'
  )
}

const afterInvalidMembership = (context: ErrorContext, error: unknown): string => {
  if (context.command !== 'start') return seeHelp(context)
  const dev = 'needsSeeds' in (error as Error) ? 'to run a single node for development, pass --dev; ' : ''
  return (
    `${dev}to bootstrap a cluster, pass --found to one node, or the same --expect and --seed to all nodes; ` +
    'to join a cluster, pass --seed with the address of a member; see coterie start --help'
  )
}

/** Codes that are not listed here point to the command's `--help`. */
const ADVICE_BY_CODE: Readonly<Partial<Record<StoreErrorCode | MembershipErrorCode | TransportErrorCode, Advice>>> = {
  STORE_INVALID_OPTIONS: seeHelp,
  STORE_INVALID_KEY: 'choose a different key',
  STORE_INVALID_VALUE: 'values are limited to 8 MiB: split larger data across several keys',
  STORE_INVALID_INPUT:
    'fix the file or the options and run the import again; records that were already imported are overwritten',
  STORE_INVALID_MESSAGE: 'use the same version of Coterie as the nodes; check yours with coterie --version',
  STORE_NOT_SUPPORTED: ({ node }, error) =>
    'needsNewerRuntime' in (error as Error)
      ? 'upgrade Node.js, and run the same command again'
      : `compare coterie --version with the versions in coterie status --node ${node}`,
  STORE_UPGRADE_REQUIRED: ({ node }) =>
    `see which nodes need the new release with coterie upgrade --dry-run --node ${node}`,
  STORE_CLOSED: ({ node }) =>
    `the node at ${node} is starting or shutting down: try again in a few seconds, or choose another node with --node`,
  STORE_DIRECTORY_LOCKED:
    'another node is using this directory or a copy of it: stop that node first, or give this node an empty --directory',
  STORE_DIRECTORY_INVALID:
    'fix the problem in the message and restart the node with this directory; with a different --directory it starts as a new, empty node',
  STORE_DIRECTORY_DAMAGED:
    'start the node with --repair and --seed host:port: it moves the damaged files aside and recovers its data from other nodes',
  STORE_ENGINE_MISSING: 'install the package in the project that has Coterie, or with --global if Coterie is global',
  STORE_ROLLED_BACK: ({ command }) =>
    command === 'start'
      ? 'if the other nodes have current data, start this node with an empty --directory and a --seed; ' +
        'if all were restored from file-system snapshots, start all with --restored and run coterie force --restored'
      : 'if the nodes were restored from file-system snapshots, ' +
        'restart all with --restored and run coterie force --restored',
  // The node may be running without having joined yet.
  STORE_NO_SEED: ({ node }) =>
    `check that a node is running and has joined with coterie status --node ${node}; ${TLS}; choose another node with --node host:port, or run one with coterie start`,
  STORE_WRONG_CLUSTER:
    'pass --node addresses from a single cluster; coterie members shows which cluster a node belongs to',
  STORE_UNAUTHENTICATED: afterRefusedCredentials,
  STORE_FORBIDDEN: 'use a token with the permission that the message names; see coterie token --help',
  STORE_DEADLINE_EXCEEDED: afterUnknownOutcome,
  STORE_ABORTED: afterUnknownOutcome,
  STORE_OVERLOADED: 'try again in a moment, with fewer concurrent operations',
  STORE_DISK_FULL: ({ node }) =>
    `delete keys, free or add disk space, or add nodes; coterie status --node ${node} shows the free space of each node`,
  STORE_CLOCK_IN_DOUBT: 'check the date on the machines of the nodes; a corrected clock needs no restart',
  STORE_TOO_FEW_STORES: afterTooFewStores,
  STORE_FORCE_REFUSED: ({ node }) =>
    `coterie status --node ${node} shows the next step, and prints the exact command if a forced recovery is needed`,
  STORE_FAILED: 'fix the problem in the message, such as a full disk, and restart the node with the same directory',
  // The error cannot show whether a forced recovery is the right step. run.ts asks the cluster.
  PARTITION_UNAVAILABLE: context => `restart the missing nodes with their directories; ${checkStatus(context)}`,
  OPERATION_EXPIRED: 'the write may have taken effect: read the key, and retry only if it did not',
  COMMAND_FAILED: 'nothing was changed: the message shows the error that the command threw',
  COMMAND_UNKNOWN: 'check the command name, and start all nodes with the same --commands module',
  INDEX_UNKNOWN: ({ command }) =>
    command === 'query'
      ? 'check the name, and start all nodes with the same --index options; for a declared index, use coterie find'
      : 'check the name: coterie status lists the indexes',
  INDEX_FAILED: ({ node }) =>
    `fix the problem in the message; coterie status --node ${node} shows the index on each node, and their logs have the details`,
  QUERY_FAILED: ({ command }) =>
    command === 'query'
      ? "check the input: the message shows the error that the index's query threw"
      : 'select fewer records with --where, or group them by fewer fields',
  CONDITION_FAILED:
    'read the key with coterie get --json; to change it anyway, retry with its version as the only condition',
  WATCH_TOO_OLD: 'add --initial, which prints the current keys and then the changes',
  STORE_RESTORING: checkStatus,
  STORE_NOT_EMPTY: "restore into a new cluster, or add --prefix '' to write only the keys that this cluster lacks",
  BACKUP_NOT_FOUND: 'pass the directory of a finished backup; to finish one, run the coterie backup command again',
  BACKUP_DAMAGED: 'copy that file again from an intact copy of this backup, or use another backup',
  BACKUP_TOO_NEW: 'use the release of Coterie that wrote the backup, or a later release',
  BACKUP_EXISTS: 'choose a new directory; to write only the changes since an earlier backup, pass that with --from',
  BACKUP_IO_FAILED: 'fix the problem in the message, such as a full disk, and run the same command again to resume',
  NOT_OWNER: RETRY,
  NOT_LEADER: RETRY,
  NOT_READY: ({ node }) =>
    `the cluster is waiting for its initial nodes; coterie status --node ${node} shows how many are missing`,
  BASE_REQUIRED: RETRY,
  MEMBERSHIP_INVALID_OPTIONS: afterInvalidMembership,
  MEMBERSHIP_JOIN_REFUSED: afterRefusedJoin,
  MEMBERSHIP_JOIN_TIMEOUT: `check that the --seed nodes are running and reachable from here; ${TLS}; then restart this node. If its cluster has lost a majority for good, add --join-timeout 1h and run coterie status`,
  MEMBERSHIP_ALREADY_FOUNDED:
    'start the node without --found, and pass --seed with the address of a member of that cluster',
  MEMBERSHIP_CONFLICT:
    'two clusters have the same identity: stop the nodes of the wrong one, and restart this node with a --seed in the right one',
  MEMBERSHIP_INVALID_MESSAGE: 'use the same version of Coterie on all nodes',
  MEMBERSHIP_CLOSED: 'the node is shutting down: choose another one with --node',
  MEMBERSHIP_NOT_STARTED: ({ node }) => `the node at ${node} is not currently a member: try again in a few seconds`,
  MEMBERSHIP_STORAGE_FAILED:
    'fix the problem in the message, such as a full disk, and restart the node with the same directory',
  MEMBERSHIP_REMOVED: 'the node rejoins automatically: try again in a few seconds',
  MEMBERSHIP_LEAVE_TIMEOUT: context =>
    context.command === 'start'
      ? 'restart the missing nodes and this node, then run coterie leave again'
      : checkStatus(context),
  TRANSPORT_ADDRESS_IN_USE:
    'another process is using that port: stop it, or choose another port with --listen or --http; port 0 picks a free port',
  TRANSPORT_ADDRESS_INVALID:
    'set --listen, and any --http, to an address of this machine, such as 127.0.0.1:7000; if other nodes connect through a different address, pass that as --advertise',
  TRANSPORT_ORIGIN_INVALID: 'write the origin as a browser sends it, such as https://example.org',
  TRANSPORT_MESSAGE_INVALID: REPORT,
  TRANSPORT_CLOSED: RETRY
}

const SYSTEM_ADVICE: Readonly<Record<string, Advice>> = Object.freeze({
  UNEXPECTED: REPORT,
  EACCES: 'choose a writable path, or change its permissions',
  EPERM: 'choose a writable path, or change its permissions',
  ENOENT: 'check the path: part of it does not exist',
  ENOSPC: 'free some space on the disk, or choose another path'
})

export function nextStep(error: unknown, context: ErrorContext): string {
  const { next } = error as { next?: unknown }
  if (typeof next === 'string') return next
  if (error instanceof UsageError) return seeHelp(context)
  if (error instanceof Error && parseRefusal(error.message).otherVersion) return FULL_STOP_STEPS
  const code = codeOf(error)
  const steps: Readonly<Record<string, Advice | undefined>> = { ...SYSTEM_ADVICE, ...ADVICE_BY_CODE }
  const step = (Object.hasOwn(steps, code) ? steps[code] : undefined) ?? seeHelp
  return typeof step === 'string' ? step : step(context, error)
}
