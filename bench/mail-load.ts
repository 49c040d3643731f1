// A common interface for sending messages to our mailbox and to the baseline mailbox. Everything that a sender computes (envelope,
// hash, MAC) is prepared first, so that only the server is measured. Our mailbox is accessed in the same way as real clients access it. The
// baseline mailbox receives the same envelopes, without a proof.

import { createHash, createHmac } from 'node:crypto'
import { concat, Writer } from '../protocol/core/base/bytes.ts'
import { toBase64url } from '../protocol/core/base/encoding.ts'
import { framesOf } from '../protocol/core/wire/batch.ts'
import { WIRE_VERSION } from '../protocol/core/wire/frame-registry.ts'
import { ACCESS } from '../protocol/mail/crypto/labels.ts'
import { dayOf } from '../protocol/mail/crypto/put-proof.ts'
import {
  encodeMail,
  encodePutRequest,
  MAIL_FRAME,
  mailSubprotocols,
  type PutRequest,
} from '../protocol/mail/frames.ts'
import { MAILBOX_WINDOW_BYTES_MAX, MAILBOX_WINDOW_ENVELOPES_MAX } from '../protocol/mail/mailbox/limits.ts'
import { type MailOwner, newEnvelope, newOwner } from '../test/mail/participants.ts'
import { passFor } from '../test/support/passes.ts'
import { Http } from './http.ts'
import type { Server } from './server.ts'
import { openSocket } from './socket.ts'

const ENVELOPE_BYTES = 4_096
/** Number of messages that are acknowledged in one batch. */
const BATCH = 32
const TTL_S = 86_400

/** Sends one message. Resolves when the server has stored it. */
export type Put = () => Promise<void>

export interface LoadedMailbox {
  /** Prepares messages, and returns functions that send them over HTTP. */
  puts(count: number): Put[]
  /** Reads and acknowledges `count` messages as the mailbox's owner, one batch at a time. */
  drain(count: number): Promise<void>
}

export async function openMailbox(server: Server): Promise<LoadedMailbox> {
  return server.side === 'ours' ? await OurMailbox.open(server) : new BareMailbox(server)
}

const noise = newEnvelope(ENVELOPE_BYTES)
let created = 0

export function envelope(): Uint8Array {
  const bytes = noise.slice()
  new DataView(bytes.buffer).setUint32(0, created++)
  return bytes
}

class OurMailbox implements LoadedMailbox {
  readonly #server: Server
  readonly #owner: MailOwner
  readonly #pass: string
  readonly #http: Http

  private constructor(server: Server, owner: MailOwner, pass: string) {
    this.#server = server
    this.#owner = owner
    this.#pass = pass
    this.#http = new Http(server.port)
  }

  static async open(server: Server): Promise<OurMailbox> {
    const owner = await newOwner()
    const mailbox = new OurMailbox(server, owner, await passFor(owner.id))
    const rules = { keys: [toBase64url(owner.accessKey)], strangers: false }
    await mailbox.#request('PUT', '/access', Buffer.from(JSON.stringify(rules)), 'application/json')
    return mailbox
  }

  puts(count: number): Put[] {
    return Array.from({ length: count }, () => {
      const body = encodePutRequest(this.#putOf(envelope()))
      return async () => void (await this.#request('POST', '/messages', body))
    })
  }

  /**
   * Builds the request that a contact of the owner would send. The MAC is computed with Node's synchronous API, because thousands of
   * requests are built at once.
   */
  #putOf(bytes: Uint8Array): PutRequest {
    const { id, accessKey } = this.#owner
    const day = dayOf(Date.now())
    const hash = createHash('sha256').update(bytes).digest()
    const signed = concat([ACCESS, id, new Writer(4).u32(day).done(), hash])
    const mac = new Uint8Array(createHmac('sha256', accessKey).update(signed).digest().subarray(0, 16))
    return { priority: 'critical', ttlS: TTL_S, proof: { kind: 'access', day, mac }, envelope: bytes }
  }

  async drain(count: number): Promise<void> {
    const window = { envelopes: MAILBOX_WINDOW_ENVELOPES_MAX, bytes: MAILBOX_WINDOW_BYTES_MAX }
    const hello = { kind: 'hello', version: WIRE_VERSION, ...window, cursor: new Uint8Array() } as const
    const offered = mailSubprotocols(hello, this.#pass).join(', ')
    const socket = await openSocket(this.#server.port, this.#path, { 'Sec-WebSocket-Protocol': offered })
    await new Promise<void>((resolve, reject) => {
      let read = 0
      let ids: Uint8Array[] = []
      socket.onClose = () => reject(new Error('the socket closed before all envelopes had arrived'))
      socket.onMessage = (message) => {
        for (const frame of framesOf(message)) {
          if (frame[0] === MAIL_FRAME.envelope) {
            ids.push(frame.slice(1, 17))
            if (++read < count && ids.length < BATCH) continue
            socket.send(encodeMail({ kind: 'ack', ids }))
            ids = []
            // The mailbox answers this frame only after deleting the last batch, so even a refusal confirms the deletion.
            if (read === count) socket.send(Uint8Array.of(MAIL_FRAME.ready))
          } else if (frame[0] !== MAIL_FRAME.ready) resolve()
        }
      }
      socket.start()
    })
    socket.destroy()
  }

  get #path(): string {
    return `/v1/mailboxes/${this.#owner.text}`
  }

  #request(method: string, rest: string, body?: Uint8Array, type = 'application/octet-stream') {
    const who = method === 'POST' ? undefined : { Authorization: `Bearer ${this.#pass}` }
    const what = body && { 'Content-Type': type }
    return this.#http.request(method, this.#path + rest, { ...who, ...what }, body)
  }
}

let bareMailboxes = 0

class BareMailbox implements LoadedMailbox {
  readonly #path = `/v1/mailboxes/${bareMailboxes++}`
  readonly #http: Http

  constructor(server: Server) {
    this.#http = new Http(server.port)
  }

  puts(count: number): Put[] {
    return Array.from({ length: count }, () => {
      const bytes = envelope()
      return async () => void (await this.#http.request('POST', this.#path, {}, bytes))
    })
  }

  /** Reads over HTTP, because the bare mailbox does not push messages. */
  async drain(count: number): Promise<void> {
    for (let taken = 0; taken < count; taken += BATCH) {
      const { headers, body } = await this.#http.request('GET', this.#path, { limit: String(BATCH) })
      if (body.length !== ENVELOPE_BYTES * Math.min(BATCH, count - taken))
        throw new Error('envelopes are missing')
      await this.#http.request('DELETE', this.#path, { 'up-to': String(headers.last) })
    }
  }
}
