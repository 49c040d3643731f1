// Encrypts and decrypts everything that a link sends after its handshake, on all its paths. Calls
// are queued, so records leave in the order of the calls.
//
// A *link* is the connection between two peers, a *path* is one route that it uses, and a *record*
// is one encrypted message. Each key update (key-update.ts) starts a new *generation* of keys.

import { SerialQueue } from '../../base/promises.ts'
import type { Suite } from '../../crypto/suite.ts'
import { takeSecret, wipe } from '../handshake/secrets.ts'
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
  /** Numbers the channels within one path. */
  readonly index: number
  readonly ordered: boolean
}

const PATH_MAX = 0xffff
const INDEX_MAX = 0xff

/** The traffic secrets of a new generation. The record layer takes ownership of them. */
export interface TrafficSecrets {
  readonly send: Uint8Array
  readonly receive: Uint8Array
}

export class RecordLayer {
  readonly #sender: RecordSender
  readonly #receiver: RecordReceiver
  readonly #closedPaths = new Set<number>()
  readonly #sealQueue = new SerialQueue()
  readonly #openQueue = new SerialQueue()
  /** The secret that we will send with, as soon as we know that the peer has it too. */
  #nextSendSecret: Uint8Array | undefined
  #isClosed = false
  #bytes = 0

  /**
   * Takes ownership of the session's traffic secrets, so a session can have only one record layer.
   */
  constructor(suite: Suite, session: Pick<Session, 'send' | 'receive'>) {
    this.#sender = new RecordSender(suite, takeSecret(session.send))
    this.#receiver = new RecordReceiver(suite, takeSecret(session.receive))
  }

  /** Bytes sent and received since the last new secret. */
  get bytesSinceRekey(): number {
    return this.#bytes
  }

  /** True if both sides use the newest secret, as far as we know. */
  get usesNewestKeys(): boolean {
    return !this.#receiver.hasNextGeneration && this.#nextSendSecret === undefined
  }

  get wakeAtMs(): number | undefined {
    return this.#receiver.wakeAtMs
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
    const channelId = channelNumber(channel)
    return this.#sealQueue.run(() => {
      if (this.#isClosed || this.#closedPaths.has(channel.path)) {
        throw new TypeError('this link or path is closed')
      }

      this.#bytes += body.length
      return this.#sender.seal(channelId, type, body, nowMs)
    })
  }

  /**
   * Decrypts a record. Invalid input results in a drop, never in a rejection. Do not modify `bytes`
   * before the promise resolves.
   */
  open(channel: RecordChannel, bytes: Uint8Array, nowMs: number): Promise<OpenedRecord | Dropped> {
    const channelId = channelNumber(channel)

    // Copy a record that is a small part of a large message, so that the message can be
    // garbage-collected.
    const isSmallPart = bytes.buffer.byteLength > 2 * bytes.length
    const record = isSmallPart ? bytes.slice() : bytes

    return this.#openQueue.run(async (): Promise<OpenedRecord | Dropped> => {
      if (this.#isClosed || this.#closedPaths.has(channel.path)) {
        return { kind: 'drop', reason: 'closed' }
      }

      const result = await this.#receiver.open(channelId, channel.ordered, record, nowMs)
      if (result.kind !== 'opened') {
        return result
      }

      this.#bytes += result.body.length
      // The peer has used the new generation, so it can decrypt ours too.
      if (result.startsGeneration) {
        this.#switchSendingKeys()
      }

      return result
    })
  }

  /**
   * Starts a new generation. If `peerHasKeys` is true, we send with the new keys immediately. If it
   * is false, we wait until the peer has used the new keys. Call this only while `usesNewestKeys`
   * is true.
   */
  renew(traffic: TrafficSecrets, peerHasKeys: boolean): void {
    if (this.#isClosed || !this.usesNewestKeys) {
      wipe(traffic.send, traffic.receive)
      throw new TypeError('the link is closed, or a key update is pending')
    }

    this.#receiver.addGeneration(traffic.receive)
    this.#nextSendSecret = traffic.send
    this.#bytes = 0

    if (peerHasKeys) {
      this.#switchSendingKeys()
    }
  }

  /** Stops sending and receiving records on a path. Path numbers are never reused. */
  closePath(path: number): void {
    this.#closedPaths.add(path)
  }

  /** Erases old keys. Call this at `wakeAtMs`. */
  sweep(nowMs: number): Promise<void> {
    return this.#openQueue.run(() => this.#receiver.sweep(nowMs))
  }

  /**
   * Rejects new calls immediately, and erases the keys once the calls in progress have finished.
   */
  close(): void {
    this.#isClosed = true
    void this.#sealQueue.run(() => this.#sender.erase())
    void this.#openQueue.run(() => this.#receiver.erase())
    wipe(this.#nextSendSecret)
    this.#nextSendSecret = undefined
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  #switchSendingKeys(): void {
    const secret = this.#nextSendSecret
    if (secret === undefined) {
      return
    }
    this.#nextSendSecret = undefined

    // Queued, so that the keys do not change while a record is being encrypted.
    void this.#sealQueue.run(() => this.#sender.renew(secret))
  }
}

function isInRange(value: number, max: number): boolean {
  return Number.isInteger(value) && value >= 0 && value <= max
}

/** Returns the number from which a channel's keys are derived: `path 2 ‖ index 1`. */
function channelNumber({ path, index }: RecordChannel): number {
  if (!isInRange(path, PATH_MAX) || !isInRange(index, INDEX_MAX)) {
    throw new RangeError('invalid channel')
  }

  return path * 256 + index
}
