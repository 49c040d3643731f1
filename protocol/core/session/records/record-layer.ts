// Encrypts and decrypts everything that a link sends after its handshake, on all its paths. Calls
// are queued, so records leave in the order of the calls.

import { SerialQueue } from '../../base/promises.ts'
import type { Suite } from '../../crypto/suite.ts'
import { takeSecret, wipe } from '../handshake/key-schedule.ts'
import type { Dropped, Session } from '../handshake/session.ts'
import type { RecordType } from './layout.ts'
import { type OpenedRecord, RecordReceiver } from './receiver.ts'
import { RecordSender } from './sender.ts'

/**
 * One channel of a path, such as a single WebRTC data channel. Each channel has its own keys and
 * sequence numbers. Records do not name their channel, because the receiver knows where each one
 * arrived. Set `ordered` only for channels that are reliable and in order.
 */
export interface RecordChannel {
  readonly path: number
  readonly lane: number
  readonly ordered: boolean
}

const PATH_MAX = 0xffff
const LANE_MAX = 0xff

/** The traffic secrets of a new generation. The record layer takes ownership of them. */
export interface Traffic {
  readonly send: Uint8Array
  readonly receive: Uint8Array
}

export class RecordLayer {
  readonly #sending: RecordSender
  readonly #receiving: RecordReceiver
  readonly #over = new Set<number>()
  readonly #seals = new SerialQueue()
  readonly #opens = new SerialQueue()
  #waiting: Uint8Array | undefined
  #closed = false
  #bytes = 0

  /**
   * Takes ownership of the session's traffic secrets, so a session can have only one record layer.
   */
  constructor(suite: Suite, session: Pick<Session, 'send' | 'receive'>) {
    this.#sending = new RecordSender(suite, takeSecret(session.send))
    this.#receiving = new RecordReceiver(suite, takeSecret(session.receive))
  }

  /** Bytes sent and received since the last new secret. */
  get bytes(): number {
    return this.#bytes
  }

  /** True if both sides use the newest secret, as far as we know. */
  get settled(): boolean {
    return !this.#receiving.awaiting && this.#waiting === undefined
  }

  get wakeAtMs(): number | undefined {
    return this.#receiving.wakeAtMs
  }

  /**
   * Encrypts a record. Rejects if the link or the path is closed. Do not change `body` before the
   * promise settles.
   */
  seal(
    channel: RecordChannel,
    type: RecordType,
    body: Uint8Array,
    nowMs: number,
  ): Promise<Uint8Array> {
    const number = numberOf(channel)
    return this.#seals.run(() => {
      if (this.#closed || this.#over.has(channel.path)) {
        throw new TypeError('this link or path is closed')
      }

      this.#bytes += body.length
      return this.#sending.seal(number, type, body, nowMs)
    })
  }

  /**
   * Decrypts a record. Invalid input results in a drop, never in a rejection. Do not modify `bytes`
   * before the promise resolves.
   */
  open(channel: RecordChannel, bytes: Uint8Array, nowMs: number): Promise<OpenedRecord | Dropped> {
    const number = numberOf(channel)

    // Copy a record that is a small part of a large message, so that the message can be
    // garbage-collected.
    const record = bytes.buffer.byteLength > 2 * bytes.length ? bytes.slice() : bytes
    return this.#opens.run(async (): Promise<OpenedRecord | Dropped> => {
      if (this.#closed || this.#over.has(channel.path)) {
        return { kind: 'drop', reason: 'closed' }
      }

      const result = await this.#receiving.open(number, channel.ordered, record, nowMs)
      if (result.kind === 'opened') {
        this.#bytes += result.body.length
      }

      if (result.kind === 'opened' && result.renewed) {
        this.#sendUnderFresh()
      }

      return result
    })
  }

  /**
   * Starts a new generation. If `peerHasIt` is true, we send with the new keys immediately. If it
   * is false, we wait until the peer has used the new keys. Call this only while `settled` is true.
   */
  renew(traffic: Traffic, peerHasIt: boolean): void {
    if (this.#closed || !this.settled) {
      wipe(traffic.send, traffic.receive)
      throw new TypeError('the link is closed, or a key update is pending')
    }

    this.#receiving.renew(traffic.receive)
    this.#waiting = traffic.send
    this.#bytes = 0

    if (peerHasIt) {
      this.#sendUnderFresh()
    }
  }

  /** Stops sending and receiving records on a path. Path numbers are never reused. */
  closePath(path: number): void {
    this.#over.add(path)
  }

  /** Erases old keys. Call this at `wakeAtMs`. */
  sweep(nowMs: number): Promise<void> {
    return this.#opens.run(() => this.#receiving.sweep(nowMs))
  }

  /**
   * Rejects new calls immediately, and erases the keys once the calls in progress have finished.
   */
  close(): void {
    this.#closed = true
    void this.#seals.run(() => this.#sending.erase())
    void this.#opens.run(() => this.#receiving.erase())
    wipe(this.#waiting)
    this.#waiting = undefined
  }

  get closed(): boolean {
    return this.#closed
  }

  #sendUnderFresh(): void {
    const secret = this.#waiting
    this.#waiting = undefined

    if (secret === undefined) {
      return
    }

    // Queued, so that the keys do not change while a record is being encrypted.
    void this.#seals.run(() => this.#sending.renew(secret))
  }
}

function numberOf({ path, lane }: RecordChannel): number {
  const good = (value: number, max: number) => Number.isInteger(value) && value >= 0 && value <= max
  if (!good(path, PATH_MAX) || !good(lane, LANE_MAX)) {
    throw new RangeError(`path ${path} or lane ${lane} is out of range`)
  }

  return path * 256 + lane
}
