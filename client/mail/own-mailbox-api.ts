// Makes the HTTP requests to this device's own mailbox at one edge. The mailbox stores *envelopes*
// (encrypted messages) for us, and hands our public *prekeys* to new senders.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { EdgeRequest } from '../core/index.ts'
import { parseEdgeError } from '../core/internals.ts'
import {
  type Answer,
  type MailboxHttp,
  type MailboxRequest,
  mailboxPath,
  readOpaqueToken,
} from './mailbox-http.ts'

/** A page of a mailbox's contents has up to 1 MiB of envelopes, which base64url makes larger. */
const PAGE_BYTES_MAX = 2 * MIB
/** Even the largest mailbox has fewer pages than this. */
const SCAN_PAGES_MAX = 4_096

export class OwnMailboxApi {
  readonly #http: MailboxHttp
  readonly #ownId: PeerId
  readonly #device: DeviceCredentials

  constructor(http: MailboxHttp, ownId: PeerId, device: DeviceCredentials) {
    this.#http = http
    this.#ownId = ownId
    this.#device = device
  }

  /**
   * Visits the envelopes of one priority, without deleting them. Resolves to false if it could not
   * read them all.
   */
  async scan(
    priority: Priority,
    visit: (envelope: Uint8Array) => Promise<unknown>,
  ): Promise<boolean> {
    let path = 'messages'

    for (let page = 0; page < SCAN_PAGES_MAX; page++) {
      const answer = await this.#request(path, { bytesMax: PAGE_BYTES_MAX })
      const { messages, cursor, more } = answer?.body ?? {}
      if (!Array.isArray(messages)) {
        // A mailbox that does not exist has nothing that we could have missed.
        return parseEdgeError(answer?.body).code === 'no-such-mailbox'
      }

      for (const message of messages.filter((entry) => entry?.priority === priority)) {
        await visit(fromBase64url(String(message.envelope)) ?? new Uint8Array())
      }

      if (more !== true) {
        return true
      }

      path = `messages?cursor=${readOpaqueToken(cursor) ?? ''}`
    }

    return false
  }

  /**
   * Lets the senders of these envelopes find out that we could not decrypt them. A failed request
   * is not repeated, because we report their next unreadable envelope too.
   */
  reportUnreadable(ids: readonly Uint8Array[]): void {
    const path = `messages/${ids.map(toBase64url).join()}?unreadable=1`
    void this.#request(path, { method: 'DELETE' })
  }

  /** Rejects if the upload fails. */
  publishPrekeys(publication: Uint8Array): Promise<void> {
    const headers = { 'Content-Type': 'application/octet-stream' }
    return this.#upload('prekeys', { headers, body: publication as Uint8Array<ArrayBuffer> })
  }

  /**
   * Lets the holders of this key write to the mailbox freely. Everyone else (`strangers`) may still
   * write with a proof of work. Rejects if the upload fails.
   */
  setAccessKey(key: Uint8Array): Promise<void> {
    const headers = { 'Content-Type': 'application/json' }
    const body = JSON.stringify({ keys: [toBase64url(key)], strangers: true })
    return this.#upload('access', { headers, body })
  }

  async #upload(path: 'prekeys' | 'access', init: EdgeRequest): Promise<void> {
    const what = path === 'access' ? 'access keys' : path
    const failure = `could not publish the ${what}`

    const answer = await this.#http
      .requestOrThrow(this.#pathTo(path), this.#withDeviceKey({ ...init, method: 'PUT' }))
      .catch((cause: Error) => {
        throw new Error(`${failure}: ${cause.message}`, { cause })
      })

    if (answer.status >= 300) {
      const { origin } = this.#http
      const reason = parseEdgeError(answer.body).message ?? 'no reason given'
      throw new Error(`${failure}: ${origin} answered with status ${answer.status}: ${reason}`)
    }
  }

  #request(path: string, init: MailboxRequest): Promise<Answer | undefined> {
    return this.#http.request(this.#pathTo(path), this.#withDeviceKey(init))
  }

  #pathTo(path: string): string {
    return mailboxPath(this.#ownId, path, this.#device.id)
  }

  /** Each request proves which of the identity's devices we are. */
  #withDeviceKey(init: MailboxRequest): MailboxRequest {
    return { ...init, headers: { ...init.headers, ...deviceHeaders(this.#device) } }
  }
}
