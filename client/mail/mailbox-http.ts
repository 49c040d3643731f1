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

export class MailboxHttp {
  readonly #edge: EdgeAccess
  readonly #onUserDenied: (error: WaypostError) => void
  readonly #closing = new AbortController()
  /** Aborts only the requests that are in flight now, whereas `#closing` also aborts later ones. */
  #inFlight = new AbortController()

  /** `onUserDenied` is called when the edge or the application's `token()` refuses the user. */
  constructor(edge: EdgeAccess, onUserDenied: (error: WaypostError) => void) {
    this.#edge = edge
    this.#onUserDenied = onUserDenied
  }

  get origin(): string {
    return this.#edge.url.origin
  }

  /** Resolves to undefined if the edge sends no valid response. Callers then retry later. */
  async request(path: string, init: MailboxRequest = {}): Promise<Answer | undefined> {
    let answer: Answer | undefined
    try {
      answer = await this.#fetchJson(path, init)
    } catch (error) {
      // Any other error is an outage, which `status().online` shows.
      if (error instanceof WaypostError && error.code === 'not-allowed') {
        this.#onUserDenied(error)
      }

      return undefined
    }

    const { code, message } = parseEdgeError(answer?.body)
    if (isUserRefused(code)) {
      this.#onUserDenied(refusalError('not-allowed', String(message)))
    }

    return answer
  }

  /** Aborts the requests in flight, so that they can be retried at another edge. */
  abort(): void {
    this.#inFlight.abort()
    this.#inFlight = new AbortController()
  }

  close(): void {
    this.#closing.abort()
  }

  async #fetchJson(
    path: string,
    { bytesMax = RESPONSE_BYTES_MAX, ...init }: MailboxRequest,
  ): Promise<Answer | undefined> {
    const signal = AbortSignal.any([this.#closing.signal, this.#inFlight.signal])
    const response = await this.#edge.fetch(path, { ...init, signal })

    const bytes = await readStream(response.body, bytesMax)
    if (bytes === undefined) {
      return undefined
    }

    // Parsing throws if a captive portal responds with HTML.
    const text = new TextDecoder().decode(bytes)
    const body = text === '' ? {} : (JSON.parse(text) ?? {})

    return { status: response.status, body }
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
