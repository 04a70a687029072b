/**
 * Sends the dashboard's requests. All of them go through `request`, which adds the access token.
 *
 * The token is kept in `sessionStorage` and sent in a header. Unlike a cookie, it ends with the tab, and other sites
 * cannot make the browser send it.
 *
 * Owns: the token.
 */

const STORAGE_KEY = 'coterie-token'
/** A node itself waits up to 3 seconds for the other members. */
const TIMEOUT_MS = 6000

/** A failed request, with a message for the user. */
export class RequestError extends Error {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number
  readonly code: string | undefined

  constructor(status: number, message: string, code?: string) {
    super(message)
    this.status = status
    this.code = code
  }

  /** True if repeating the request is pointless until the token changes. */
  get isDenied(): boolean {
    return this.status === 401 || this.code === 'STORE_FORBIDDEN'
  }
}

/** Browsers can block storage. The token then lasts until the dashboard is reloaded. */
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(sessionStorage)
  } catch (error) {
    if (error instanceof DOMException) return undefined
    throw error
  }
}

class Session extends EventTarget {
  #token = withStorage(storage => storage.getItem(STORAGE_KEY)) ?? undefined
  /** The node's message, if it has responded with 401 since the token last changed. */
  refusal: string | undefined

  get token(): string | undefined {
    return this.#token
  }

  /** Dispatches `token`. */
  setToken(token: string | undefined): void {
    this.#token = token
    this.refusal = undefined
    withStorage(storage =>
      token === undefined ? storage.removeItem(STORAGE_KEY) : storage.setItem(STORAGE_KEY, token)
    )
    this.dispatchEvent(new Event('token'))
  }

  /** Dispatches `refusal`. */
  refuse(message: string): void {
    this.refusal = message
    this.dispatchEvent(new Event('refusal'))
  }
}

export const session = new Session()

export interface RequestOptions {
  readonly method?: string
  readonly timeoutMs?: number
  /** If true, a 401 does not open the token prompt, because the user has not asked for this data. */
  readonly isOptional?: boolean
}

async function errorOf(response: Response): Promise<RequestError> {
  const { status, headers } = response
  const type = headers.get('content-type') ?? ''
  const fallback = `The request failed with status ${status}.`
  // A node that refuses the connection gives the reason as plain text. A proxy may send a whole HTML page.
  if (type.startsWith('text/plain')) return new RequestError(status, (await response.text()).trim() || fallback)
  if (!type.startsWith('application/json')) return new RequestError(status, fallback)
  const { message = fallback, code } = (await response.json()) as { message?: string; code?: string }
  return new RequestError(status, message, code)
}

/**
 * Never rejects. If the token changes while a GET is in flight, it is repeated with the new token.
 * @param path relative to the dashboard, which may be behind a proxy's path prefix
 */
export async function request<T>(
  path: string,
  read: (response: Response) => Promise<T>,
  options: RequestOptions = {}
): Promise<T | RequestError> {
  const { method = 'GET', timeoutMs = TIMEOUT_MS, isOptional = false } = options
  const { token } = session
  const headers = {
    ...(token === undefined ? {} : { authorization: `Bearer ${token}` }),
    ...(method === 'GET' ? {} : { 'coterie-write': '1' })
  }
  let result: T | RequestError
  try {
    const response = await fetch(path, { method, headers, signal: AbortSignal.timeout(timeoutMs) })
    result = response.ok ? await read(response) : await errorOf(response)
  } catch {
    result = new RequestError(0, 'This node is not responding.')
  }
  if (token !== session.token && method === 'GET') return await request(path, read, options)
  if (result instanceof RequestError && result.status === 401 && !isOptional) session.refuse(result.message)
  return result
}

export const getJson = <T>(path: string, options?: RequestOptions): Promise<T | RequestError> =>
  request(path, response => response.json() as Promise<T>, options)

/**
 * Calls `refresh` repeatedly while the tab is visible. If it returns a denial, the next call waits for another token,
 * so that the dashboard does not fill the node's log with refusals.
 */
export function poll(intervalMs: number, refresh: () => Promise<unknown>): void {
  const next = async (): Promise<void> => {
    const result = document.visibilityState === 'visible' ? await refresh() : undefined
    const resume = (): void => {
      clearTimeout(timer)
      session.removeEventListener('token', resume)
      void next()
    }
    const timer = result instanceof RequestError && result.isDenied ? undefined : setTimeout(resume, intervalMs)
    session.addEventListener('token', resume)
  }
  void next()
}
