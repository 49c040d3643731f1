// Owners that read their mailboxes. Some use a mailbox socket, and reconnect with or without a
// cursor. Others read pages. They acknowledge envelopes in batches, early or late, and, like the
// real client, repeat any acknowledgements that may have been lost.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { type EnvelopeFrame, encodeMail, mailSubprotocols } from '../../../protocol/mail/frames.ts'
import { passFor } from '../../support/clients/passes.ts'
import type { MailOwner } from '../support/participants.ts'
import { incarnationOf, type Ledger, type Reading, type Tracked } from './ledger.ts'
import { decodeFrames, sleep, type Transport, type Wire } from './transport.ts'

export interface OwnerOptions {
  readonly number: number
  readonly owner: MailOwner
  readonly transport: Transport
  readonly ledger: Ledger
  readonly random: () => number
}

export interface Reader {
  /** Makes the owner stay connected and acknowledge everything immediately from now on. */
  hurry(): void
  stop(): Promise<void>
}

const AGAIN_MS = 30
const TAKE_MS_MAX = 60
/** Maximum time that an owner stays connected before it reconnects. */
const ONLINE_MS_MAX = 3_000
const OFFLINE_MS_MAX = 800
const BATCH_MAX = 64
/** An owner's rate limit allows five pass requests per second. */
const PROBE_EVERY_MS = 300
const WINDOW_ENVELOPES_MIN = 16
/**
 * The byte limit of the receive window. It fits WINDOW_ENVELOPES_MIN envelopes of the largest size
 * that these tests send.
 */
const WINDOW_BYTES = 2 ** 21

/** Envelopes that arrived, and whose acknowledgement is not confirmed yet. */
class Unconfirmed {
  readonly #ids = new Set<string>()

  get size(): number {
    return this.#ids.size
  }

  add(id: string): void {
    this.#ids.add(id)
  }

  /** Removes and returns up to `most` ids, starting with either the oldest or the newest. */
  batch(most: number, newest: boolean): string[] {
    const batch = newest ? [...this.#ids].slice(-most) : [...this.#ids].slice(0, most)
    for (const id of batch) {
      this.#ids.delete(id)
    }

    return batch
  }
}

abstract class Base implements Reader {
  protected readonly options: OwnerOptions
  protected readonly untaken = new Unconfirmed()
  protected going = true
  protected hurries = false
  #ended: Promise<void> | undefined

  constructor(options: OwnerOptions) {
    this.options = options
  }

  begin(): this {
    this.#ended = this.live()
    return this
  }

  hurry(): void {
    this.hurries = true
  }

  async stop(): Promise<void> {
    this.going = false
    await this.#ended
  }

  protected abstract live(): Promise<void>

  protected path(rest = ''): string {
    const { text, network } = this.options.owner
    return `/v1/mailboxes/${text}${rest}?network=${network}`
  }

  protected pass(): Promise<string> {
    const { id, network } = this.options.owner
    return passFor(id, { network })
  }

  /** Returns the ids to acknowledge now: usually all, and sometimes a few. */
  protected batch(): string[] {
    const { random } = this.options
    const most = this.hurries || random() < 0.7 ? BATCH_MAX : 1 + Math.floor(random() * 8)
    return this.untaken.batch(most, random() < 0.5)
  }
}

/**
 * A batch of acknowledged envelopes, along with the envelopes that were stored but not yet
 * delivered when the batch was sent.
 */
interface AckBatch {
  readonly ids: readonly string[]
  readonly due: readonly Tracked[]
}

/**
 * An open mailbox socket, with the envelopes that it has received and its unconfirmed
 * acknowledgements.
 */
class OwnerSocket implements Reading {
  /** The run of the edge in which the socket was opened. */
  readonly run: number
  readonly seen: Set<string>
  readonly batches: AckBatch[] = []
  /** Ids that were acknowledged since the last pass request. */
  readonly unprobed: string[] = []
  probedAtMs = 0
  incarnation: string | undefined
  /** The cursor of the last envelope. */
  cursor: Uint8Array | undefined
  wire: Wire | undefined
  open = true

  constructor(run: number, before: Reading | undefined) {
    this.run = run
    this.incarnation = before?.incarnation
    this.seen = new Set(before?.seen)
  }
}

export class HomeOwner extends Base {
  /**
   * The cursor of the last envelope, and the envelopes that came before it in the same run of the
   * object.
   */
  #cursor: { readonly bytes: Uint8Array; readonly reading: Reading } | undefined

  protected async live(): Promise<void> {
    while (this.going) {
      const ownerSocket = await this.#comeHome()
      if (ownerSocket === undefined) {
        await sleep(AGAIN_MS)
      } else {
        await this.#stay(ownerSocket)
        await this.#stayAway()
      }
    }
  }

  async #comeHome(): Promise<OwnerSocket | undefined> {
    const { ledger, transport, random } = this.options
    const resumes = random() < 0.7 ? this.#cursor : undefined
    const ownerSocket = new OwnerSocket(ledger.run, resumes?.reading)
    const envelopes = WINDOW_ENVELOPES_MIN + Math.floor(random() * 100)
    const cursor = resumes?.bytes ?? new Uint8Array()
    const hello = { kind: 'hello', version: 1, envelopes, bytes: WINDOW_BYTES, cursor } as const
    const receiving = {
      message: (bytes: Uint8Array) => {
        if (ownerSocket.open) {
          this.#onMessage(ownerSocket, bytes)
        }
      },
      closed: () => this.#left(ownerSocket),
    }

    try {
      ownerSocket.wire = await transport.open(
        this.path(),
        mailSubprotocols(hello, await this.pass()),
        receiving,
      )

      return ownerSocket
    } catch {
      return undefined
    }
  }

  async #stay(ownerSocket: OwnerSocket): Promise<void> {
    const { random } = this.options
    const leaveAtMs = performance.now() + random() * ONLINE_MS_MAX

    while (ownerSocket.open && this.going) {
      await sleep(random() * TAKE_MS_MAX)

      if (!ownerSocket.open) {
        return
      }

      this.#take(ownerSocket)

      if (performance.now() > leaveAtMs && !this.hurries) {
        break
      }
    }

    ownerSocket.wire?.close()
    this.#left(ownerSocket)
  }

  /**
   * Sometimes stays offline long enough for many new envelopes to arrive. If the object has
   * restarted, their sequence numbers may be lower than the one in the owner's cursor.
   */
  async #stayAway(): Promise<void> {
    const { random } = this.options
    if (!this.hurries && random() < 0.5) {
      await sleep(random() * OFFLINE_MS_MAX)
    }
  }

  #onMessage(ownerSocket: OwnerSocket, message: Uint8Array): void {
    for (const frame of decodeFrames(message)) {
      if (frame.kind === 'envelope') {
        this.#receiveEnvelope(ownerSocket, frame)
      }

      if (frame.kind === 'pass') {
        this.#confirmed(ownerSocket)
      }

      if (frame.kind === 'refusal') {
        this.options.ledger.fault(`owner ${this.options.number} was refused: ${frame.code}`)
      }
    }
  }

  #receiveEnvelope(ownerSocket: OwnerSocket, frame: EnvelopeFrame): void {
    const { ledger, number } = this.options
    const incarnation = incarnationOf(frame.cursor)

    // If the cursor came from another run of the object, all envelopes are resent. A later restart
    // does not cause this, because the object stores the read position with the socket.
    if (ownerSocket.cursor === undefined && ownerSocket.incarnation !== incarnation) {
      ownerSocket.seen.clear()
    }

    ownerSocket.incarnation = incarnation
    ownerSocket.cursor = frame.cursor
    ledger.deliver(number, frame, ownerSocket)
    this.untaken.add(toBase64url(frame.id))
  }

  /**
   * Sends an acknowledgement, sometimes followed by a request for a pass. The arrival of that pass
   * confirms the earlier deletions.
   */
  #take(ownerSocket: OwnerSocket): void {
    const { ledger, number } = this.options
    const ids = this.batch()
    ledger.ack(ids, ownerSocket.run)
    ownerSocket.unprobed.push(...ids)

    if (ids.length > 0) {
      ownerSocket.wire?.send(
        encodeMail({ kind: 'ack', ids: ids.map((id) => fromBase64url(id) as Uint8Array) }),
      )
    }

    if (performance.now() - ownerSocket.probedAtMs < PROBE_EVERY_MS) {
      return
    }

    ownerSocket.probedAtMs = performance.now()
    ownerSocket.batches.push({ ids: ownerSocket.unprobed.splice(0), due: ledger.due(number) })
    ownerSocket.wire?.send(Uint8Array.of(FRAME.passWanted))
  }

  #confirmed(ownerSocket: OwnerSocket): void {
    const batch = ownerSocket.batches.shift()
    if (batch === undefined) {
      return
    }

    const { ledger } = this.options
    ledger.taken(batch.ids)

    const underWay = ownerSocket.batches.reduce(
      (sum, { ids }) => sum + ids.length,
      this.untaken.size + ownerSocket.unprobed.length,
    )
    if (underWay < WINDOW_ENVELOPES_MIN) {
      ledger.reportSkipped(batch.due)
    }
  }

  /**
   * Handles a closed socket. Its last acknowledgements may have been lost, so they are queued to be
   * sent again.
   */
  #left(ownerSocket: OwnerSocket): void {
    ownerSocket.open = false

    if (ownerSocket.cursor !== undefined) {
      this.#cursor = { bytes: ownerSocket.cursor.slice(), reading: ownerSocket }
    }

    for (const id of ownerSocket.unprobed.splice(0)) {
      this.untaken.add(id)
    }

    for (const { ids } of ownerSocket.batches.splice(0)) {
      for (const id of ids) {
        this.untaken.add(id)
      }
    }
  }
}

interface PageBody {
  readonly messages: readonly { id: string; priority: Priority; envelope: string }[]
  readonly cursor: string
  readonly more: boolean
}

/** Reads pages, and acknowledges envelopes by their ids. */
export class PageOwner extends Base {
  #cursor: string | undefined
  #reading: Reading = { incarnation: undefined, seen: new Set() }

  protected async live(): Promise<void> {
    const { random } = this.options
    while (this.going) {
      await sleep(random() * TAKE_MS_MAX)

      // Without a cursor, a reader receives all of its unacknowledged envelopes again.
      if (random() < 0.1 || this.hurries) {
        this.#cursor = undefined
      }

      await this.#page()
      await this.#take()
    }
  }

  async #page(): Promise<void> {
    const { ledger, transport, number, random } = this.options
    const due = ledger.due(number)
    const limit = `&limit=${1 + Math.floor(random() * 60)}`
    const query = this.#cursor === undefined ? limit : `${limit}&cursor=${this.#cursor}`
    const headers = { Authorization: `Bearer ${await this.pass()}` }
    const response = await transport
      .request(this.path('/messages') + query, { method: 'GET', headers })
      .catch(() => undefined)
    if (response === undefined || response.status >= 429) {
      return sleep(AGAIN_MS)
    }

    if (response.status !== 200) {
      return ledger.fault(`a page was refused: ${JSON.stringify(response.body)}`)
    }

    const { messages, cursor, more } = response.body as PageBody
    const incarnation = incarnationOf(fromBase64url(cursor) as Uint8Array)
    if (this.#cursor === undefined || this.#reading.incarnation !== incarnation) {
      this.#reading = { incarnation, seen: new Set() }
    }

    this.#cursor = cursor

    for (const { id, priority, envelope } of messages) {
      const bytes = [fromBase64url(id), fromBase64url(envelope)] as [Uint8Array, Uint8Array]
      ledger.deliver(number, { id: bytes[0], priority, envelope: bytes[1] }, this.#reading)
      this.untaken.add(id)
    }

    if (!more) {
      ledger.reportSkipped(due)
    }
  }

  async #take(): Promise<void> {
    const { ledger, transport } = this.options
    const batch = this.batch()
    if (batch.length === 0) {
      return
    }

    ledger.ack(batch, ledger.run)
    const headers = { Authorization: `Bearer ${await this.pass()}` }
    const path = this.path(`/messages/${batch.join(',')}`)
    const response = await transport
      .request(path, { method: 'DELETE', headers })
      .catch(() => undefined)
    if (response?.status === 200) {
      return ledger.taken(batch)
    }

    if (response !== undefined && response.status < 429) {
      ledger.fault(`the envelopes were not deleted: ${JSON.stringify(response.body)}`)
    }

    for (const id of batch) {
      this.untaken.add(id)
    }
  }
}
