// Sends HTTP requests to the mailboxes at one edge, and reads their JSON answers. mailbox-api.ts
// builds on this for other peers' mailboxes, and own-mailbox-api.ts for ours.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { readStream } from '../../protocol/core/base/read-stream.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { isDenial } from '../../protocol/core/wire/frame-registry.ts'
import { type EdgeAccess, type EdgeRequest, refusalError } from '../core/index.ts'
import { parseEdgeError } from '../core/internals.ts'

/** The largest ordinary response, a device's public keys, is 11 KiB. */
const RESPONSE_BYTES_MAX = 64 * KIB

export interface MailboxRequest extends EdgeRequest {
  /** A larger response counts as a failed request. */
  readonly bytesMax?: number
}

export interface Answer {
  readonly status: number
  readonly body: Readonly<Record<string, unknown>>
}

type RequestOutcome =
  | { readonly kind: 'answered'; readonly answer: Answer }
  | { readonly kind: 'failed'; readonly error: unknown }

export interface HttpListener {
  /** The edge or the application's `token()` has refused the user. */
  onUserDenied(error: WaypostError): void
  /** A response has broken off or is invalid. The edge's `problem` shows all other failures. */
  onUnreadableResponse(error: unknown): void
}

export class MailboxHttp {
  readonly #edge: EdgeAccess
  readonly #listener: HttpListener
  readonly #closing = new AbortController()
  /** Aborts only the requests that are in flight now, whereas `#closing` also aborts later ones. */
  #inFlight = new AbortController()

  constructor(edge: EdgeAccess, listener: HttpListener) {
    this.#edge = edge
    this.#listener = listener
  }

  get origin(): string {
    return this.#edge.url.origin
  }

  /**
   * Resolves to undefined if the edge sends no valid response. Callers then retry later. The cause
   * is not lost, because it has gone to the listener or to the edge's `problem`.
   */
  async request(path: string, init: MailboxRequest = {}): Promise<Answer | undefined> {
    const outcome = await this.#send(path, init)
    return outcome.kind === 'answered' ? outcome.answer : undefined
  }

  /** Rejects with the cause if the edge sends no valid response. */
  async requestOrThrow(path: string, request: MailboxRequest): Promise<Answer> {
    const outcome = await this.#send(path, request)
    if (outcome.kind === 'failed') {
      throw outcome.error
    }

    return outcome.answer
  }

  /** Aborts the requests in flight, so that they can be retried at another edge. */
  abort(): void {
    this.#inFlight.abort()
    this.#inFlight = new AbortController()
  }

  close(): void {
    this.#closing.abort()
  }

  /** Rejects only if `onUserDenied` throws, which must not pass for an outage. */
  async #send(path: string, request: MailboxRequest): Promise<RequestOutcome> {
    let answer: Answer
    try {
      answer = await this.#fetchAnswer(path, request)
    } catch (error) {
      if (error instanceof WaypostError && error.code === 'not-allowed') {
        this.#listener.onUserDenied(error)
      }

      return { kind: 'failed', error }
    }

    const { code, message } = parseEdgeError(answer.body)
    if (isUserRefused(code)) {
      this.#listener.onUserDenied(refusalError('not-allowed', String(message)))
    }

    return { kind: 'answered', answer }
  }

  async #fetchAnswer(path: string, request: MailboxRequest): Promise<Answer> {
    const { bytesMax = RESPONSE_BYTES_MAX, ...init } = request
    const signal = AbortSignal.any([this.#closing.signal, this.#inFlight.signal])
    const response = await this.#edge.fetch(path, { ...init, signal })

    const body = await this.#readBody(response, bytesMax).catch((error) => {
      signal.throwIfAborted()
      this.#listener.onUnreadableResponse(error)
      throw error
    })

    return { status: response.status, body }
  }

  async #readBody({ status, body }: Response, bytesMax: number): Promise<Answer['body']> {
    const answered = `${this.origin} answered with status ${status}`

    const bytes = await readStream(body, bytesMax)
    if (bytes === undefined) {
      throw new Error(`${answered} and more than ${bytesMax} bytes`)
    }

    // A captive portal or a proxy may respond with HTML.
    const text = new TextDecoder().decode(bytes)
    try {
      return text === '' ? {} : (JSON.parse(text) ?? {})
    } catch (cause) {
      throw new Error(`${answered}, but not with JSON`, { cause })
    }
  }
}

/** Without `device`, the request goes to the mailbox of the peer's first device. */
export function mailboxPath(peer: PeerId, path: string, device?: string): string {
  const peerPath = `v1/mailboxes/${peer}/${path}`
  if (device === undefined) {
    return peerPath
  }

  const separator = path.includes('?') ? '&' : '?'
  return `${peerPath}${separator}device=${device}`
}

/** Returns a short value from a response, if it is safe to store and to send back in a URL. */
export function readOpaqueToken(value: unknown): string | undefined {
  return typeof value === 'string' && /^[\w-]{1,64}$/.test(value) ? value : undefined
}

function isUserRefused(code: string | undefined): boolean {
  const isTokenRefused = isDenial(code)

  // The operator's filters have codes such as `origin-denied` and `country-denied`.
  const isFilteredOut = code?.endsWith('-denied') === true

  return isTokenRefused || isFilteredOut
}
