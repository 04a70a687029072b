/** Converts errors of listening sockets to errors with stable codes. */
import cluster from 'node:cluster'
import { TransportError } from '../../base/errors.ts'

const INVALID_ADDRESS_CODES = new Set([
  'EADDRNOTAVAIL',
  'ENOTFOUND',
  'EAI_AGAIN',
  'EINVAL',
  'EACCES',
  'EAFNOSUPPORT',
  'EAI_FAIL',
  'ENODEV',
  'ERR_INVALID_ARG_VALUE',
  'ERR_SOCKET_BAD_PORT'
])

/**
 * @returns a TransportError with TRANSPORT_ADDRESS_IN_USE or TRANSPORT_ADDRESS_INVALID, or the error itself if neither
 * applies
 */
export function listenError(
  error: NodeJS.ErrnoException,
  { host, port }: { readonly host: string; readonly port: number }
): Error {
  if (error.code === 'EADDRINUSE') {
    const hint = cluster.isWorker ? '; each worker of node:cluster or pm2 needs its own port, or port 0' : ''
    const message = `${host}:${port} is already in use${hint}`
    return new TransportError('TRANSPORT_ADDRESS_IN_USE', message, { cause: error })
  }
  if (error.code === undefined || !INVALID_ADDRESS_CODES.has(error.code)) return error
  return new TransportError('TRANSPORT_ADDRESS_INVALID', `Cannot listen on ${host}:${port}: ${error.message}`, {
    cause: error
  })
}
