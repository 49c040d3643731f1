// Stands between a link and its carriers. It seals the link's packets, opens the endpoint's, and
// exchanges the cards and keys for that (protocol/core/link/crypto/pair-keys.ts).
//
// Frames are sealed and opened concurrently, but leave and arrive in their order.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { RateLimiter } from '../../../protocol/core/base/token-bucket.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import type { PairKeys } from '../../../protocol/core/link/crypto/pair-keys.ts'
import {
  type CarrierChannel,
  LINK_FRAME,
  type LinkFrame,
} from '../../../protocol/core/link/frames.ts'
import { nowMs } from '../base/clock.ts'

/** How much may wait to be opened. An honest endpoint sends less, even to a suspended page. */
const OPENING_BYTES_MAX = 12 * MIB
const OPENING_OVERHEAD_BYTES = 256

/** How often frames that we cannot open make us ask for their key. */
const COMPLAINT_RATE = { perSecond: 1, burst: 1 }

/** Anything that moves frames to one endpoint. It is not trusted, and may lose or reorder them. */
export interface Carrier {
  readonly via: PathName
  /**
   * Names whoever hands us the frames, if that can be anyone. Its cards and keys then count against
   * its own limit, so that it cannot use up that of the peer which it claims to be.
   */
  readonly source?: string | undefined
  /** The endpoint has certainly just used this carrier. */
  onUsed?(): void
  /** Takes ownership of the frame. */
  send(frame: Uint8Array, channel: CarrierChannel): void
  /** Announces a frame that is still being sealed, so that a batch of others can wait for it. */
  holdBatchFor?(sealing: Promise<unknown>): void
}

export interface SecureListener {
  /** Returns false if the endpoint has sent too many cards and keys, which are costly to check. */
  admitsKeys(carrier: Carrier): boolean
  onPacket(packet: Uint8Array, via: PathName): void
  /** The endpoint has certainly just used this carrier. */
  onCarrierUsed(carrier: Carrier): void
  /** If `wasLacking`, the endpoint could not open what we have sent until now. */
  onKeys(wasLacking: boolean): void
  dropped(reason: DropReason): void
  onFailure(error: unknown): void
}

export class SecureCarriers {
  readonly keys: PairKeys

  readonly #listener: SecureListener
  readonly #complaints = new RateLimiter()
  #openingBytes = 0

  /** Each resolves when the frames so far have been handled: all, or the cards and keys. */
  #sent: Promise<unknown> = Promise.resolve()
  #received: Promise<unknown> = Promise.resolve()
  #keysReceived: Promise<unknown> = Promise.resolve()

  constructor(keys: PairKeys, listener: SecureListener) {
    this.keys = keys
    this.#listener = listener
  }

  send(carrier: Carrier, packet: Uint8Array, channel: CarrierChannel): void {
    const sending = this.#sendWhenReady(carrier, this.keys.seal(packet), channel)
    carrier.holdBatchFor?.(sending)
  }

  requestKeys(carrier: Carrier): void {
    void this.#sendWhenReady(carrier, this.keys.request(), 'control')
  }

  receive(carrier: Carrier, bytes: Uint8Array): void {
    const frame = t.tryDecode(LINK_FRAME, bytes)
    const size = bytes.length + OPENING_OVERHEAD_BYTES

    if (frame === undefined || this.#openingBytes + size > OPENING_BYTES_MAX) {
      return this.#listener.dropped(frame ? 'overloaded' : 'malformed')
    }

    this.#openingBytes += size
    const receiving =
      frame.kind === 'sealed' ? this.#open(carrier, frame) : this.#receiveKeys(carrier, frame)

    this.#received = receiving.catch(this.#listener.onFailure).then(() => {
      this.#openingBytes -= size
    })
  }

  #sendWhenReady(carrier: Carrier, frame: Promise<Uint8Array>, channel: CarrierChannel) {
    this.#sent = Promise.all([frame, this.#sent])
      .then(([bytes]) => carrier.send(bytes, channel))
      .catch(this.#listener.onFailure)

    return this.#sent
  }

  async #open(carrier: Carrier, frame: Extract<LinkFrame, { kind: 'sealed' }>): Promise<void> {
    const opening = this.#keysReceived.then(() => this.keys.open(frame))
    const [opened] = await Promise.all([opening, this.#received])

    const needsKey = opened === 'no-key' || this.keys.isOutdated
    if (needsKey && this.#complaints.take(COMPLAINT_RATE, 1, nowMs()).ok) {
      this.requestKeys(carrier)
    }

    if (typeof opened === 'string') {
      return this.#listener.dropped(opened)
    }

    if (opened.isNews) {
      this.#listener.onCarrierUsed(carrier)
    }

    this.#listener.onPacket(opened.packet, carrier.via)
  }

  #receiveKeys(carrier: Carrier, frame: Exclude<LinkFrame, { kind: 'sealed' }>): Promise<void> {
    const receiving = this.#received.then(async () => {
      if (!this.#listener.admitsKeys(carrier)) {
        return this.#listener.dropped('rate-limited')
      }

      const { keys } = this
      const step = await (frame.kind === 'card' ? keys.receiveCard(frame) : keys.receiveKey(frame))
      if (typeof step === 'string') {
        return this.#listener.dropped(step)
      }

      if (step.isNews) {
        this.#listener.onCarrierUsed(carrier)
      }

      // The key is queued before the link learns of it, and so precedes what is sealed with it.
      for (const reply of step.replies) {
        void this.#sendWhenReady(carrier, Promise.resolve(reply.slice()), 'control')
      }

      this.#listener.onKeys(step.wasLacking === true)
    })

    this.#keysReceived = Promise.allSettled([receiving])
    return receiving
  }
}
