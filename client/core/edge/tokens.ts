// Gets tokens from the application's `token()` callback, and caches the latest token for each room
// and each document.
//
// If `token()` fails, we assume that the failure is temporary and reject with `edge-unreachable`,
// so callers retry with their own backoff. A refusal (status 401 or 403, or a `not-allowed` error)
// rejects with `not-allowed`, and closes the socket that needed the token.
//
// Mail, the list of documents, TURN and most of the rooms that features open for themselves share
// one token that is not tied to a room. Some of them retry automatically, and would keep calling
// the application's server after a refusal. So we remember a refusal of that token, and do not call
// again until the user may have signed in (see `forgetDenials`).
//
// Status 401 concerns the user's login rather than one room, so it also appears in
// `status().error`. The client stays open, because the user may sign in again, and may have unsent
// work.

import { parseDocumentScope, TOKEN_LENGTH_MAX } from '../../../protocol/core/access/access.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { orAborted, sharePending, withDeadline } from '../../../protocol/core/base/promises.ts'
import type { ClientOptions } from '../api.ts'
import type { TokenProvider } from './edge-client.ts'

type TokenSource = NonNullable<ClientOptions['token']>

/** Timeout for `token()`, so that a call that hangs cannot stop a socket from reconnecting. */
const TOKEN_TIMEOUT_MS = 15_000

/** The scope of the token that is not tied to a room or a document. */
const SHARED_SCOPE = Symbol()

/** What a token is for: the name of a room or a document, or everything else. */
type Scope = string | typeof SHARED_SCOPE

/** Returns what is appended to a pass: a dot, followed by the token in base64url. */
export const toPassSuffix = (token: string) => `.${toBase64url(utf8(token))}`

export class Tokens implements TokenProvider {
  /** Set from a response with status 401 until any call succeeds. */
  loginError: WaypostError | undefined
  /** Called when `loginError` changes. */
  onChange = () => {}
  readonly #source: TokenSource
  /** The latest token of each scope, in the form that `toPassSuffix` returns. */
  readonly #latestSuffixes = new Map<Scope, string>()
  /** Callers that need the same token at the same time share one call of `token()`. */
  readonly #pendingCalls = new Map<Scope, Promise<string>>()
  /** Why the last call failed. Cleared when a call succeeds. */
  readonly #failures = new Map<Scope, WaypostError>()
  readonly #closing = new AbortController()

  constructor(source: TokenSource) {
    if (typeof source !== 'function') {
      throw new TypeError(
        'createClient: token must be a function, so that the client can get a new token',
      )
    }

    this.#source = source
  }

  async latest(roomOrDocument?: string): Promise<string> {
    return this.#latestSuffixes.get(tokenScope(roomOrDocument)) ?? this.refresh(roomOrDocument)
  }

  async refresh(roomOrDocument?: string): Promise<string> {
    const scope = tokenScope(roomOrDocument)
    this.#closing.signal.throwIfAborted()

    // Only a refusal of the shared token is remembered (see the header).
    const failure = this.#failures.get(scope)
    if (scope === SHARED_SCOPE && failure?.code === 'not-allowed') {
      throw failure
    }

    return sharePending(this.#pendingCalls, scope, () => this.#requestToken(scope))
  }

  /**
   * Returns the reason why no token can currently be obtained for this room. This is used to
   * explain timeouts.
   */
  problem(roomOrDocument?: string): WaypostError | undefined {
    const scope = tokenScope(roomOrDocument)
    const failure = this.#failures.get(scope)
    if (failure === undefined && this.#pendingCalls.has(scope)) {
      return tokenError('it has not answered')
    }

    return failure
  }

  /**
   * Clears the remembered refusal of the token that is not tied to a room, because the user may
   * have signed in since.
   */
  forgetDenials(): void {
    if (this.#failures.get(SHARED_SCOPE)?.code === 'not-allowed') {
      this.#failures.delete(SHARED_SCOPE)
    }
  }

  /** Stops waiting for `token()`, so that no timer keeps a process alive. */
  close(): void {
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed'))
  }

  /** Calls `token()` with a timeout, and records the token or the failure. */
  async #requestToken(scope: Scope): Promise<string> {
    const { signal } = this.#closing
    const onTimeout = () => {
      throw new Error(`it has not answered in ${TOKEN_TIMEOUT_MS} ms`)
    }

    try {
      const reading = orAborted(this.#callSource(scope), signal)
      const token = await withDeadline(reading, TOKEN_TIMEOUT_MS, onTimeout)

      const suffix = toPassSuffix(token)
      this.#latestSuffixes.set(scope, suffix)
      this.#failures.delete(scope)
      this.#setLoginError(undefined)

      return suffix
    } catch (thrown) {
      signal.throwIfAborted()
      throw this.#recordFailure(scope, thrown)
    }
  }

  /** Returns the error to report for what `token()` has thrown. */
  #recordFailure(scope: Scope, thrown: unknown): WaypostError {
    const isRefusal = thrown instanceof WaypostError && thrown.code === 'not-allowed'
    const why = (thrown as Error | undefined)?.message ?? thrown
    const error = isRefusal ? thrown : tokenError(why, { cause: thrown })
    this.#failures.set(scope, error)

    // After a temporary failure, the cached token may still be valid.
    if (isRefusal) {
      this.#latestSuffixes.delete(scope)
    }

    if (hasLoginEnded(error)) {
      this.#setLoginError(error)
    }

    return error
  }

  #setLoginError(cause: WaypostError | undefined): void {
    const hadError = this.loginError !== undefined
    const hasError = cause !== undefined
    if (hasError === hadError) {
      return
    }

    const hint = 'Ask the user to sign in, and then open it again.'
    this.loginError =
      cause && new WaypostError('not-allowed', 'the login has ended', { cause, hint })
    this.onChange()
  }

  async #callSource(scope: Scope): Promise<string> {
    const name = scope === SHARED_SCOPE ? undefined : scope
    const document = parseDocumentScope(name)
    const answer = await (document === undefined
      ? this.#source(name)
      : this.#source(undefined, document))

    const token = answer instanceof Response ? await readToken(answer) : answer
    if (typeof token !== 'string' || token.length > TOKEN_LENGTH_MAX) {
      throw new TypeError(`it must return a string of at most ${TOKEN_LENGTH_MAX} characters`)
    }

    return token.trim()
  }
}

async function readToken(response: Response): Promise<string> {
  const { ok, status } = response
  if (ok) {
    return response.text()
  }

  void response.body?.cancel().catch(() => {}) // Frees the connection. Only the status is reported.

  if (status !== 401 && status !== 403) {
    throw new Error(`status ${status}`)
  }

  throw new WaypostError('not-allowed', `token() was refused with status ${status}`, {
    cause: response,
    hint: 'Sign in again, or ask for access.',
  })
}

/**
 * `readToken` attaches the response to a refusal, and its status says whether the login has ended.
 */
function hasLoginEnded({ cause }: WaypostError): boolean {
  return cause instanceof Response && cause.status === 401
}

function tokenError(why: unknown, options?: ErrorOptions): WaypostError {
  // If the device has no network, the application's server is not to blame, so we report that the
  // device is offline.
  if (globalThis.navigator?.onLine === false) {
    return new WaypostError('edge-unreachable', 'this device is offline', options)
  }

  const hint = 'Check the server that issues your tokens.'
  return new WaypostError('edge-unreachable', `token() failed: ${why}`, { ...options, hint })
}

/** Documents and the application's rooms each have their own token. */
function tokenScope(name: string | undefined): Scope {
  if (name === undefined) {
    return SHARED_SCOPE
  }

  const isFeatureRoom = isReservedName(name) && parseDocumentScope(name) === undefined
  return isFeatureRoom ? SHARED_SCOPE : name
}
