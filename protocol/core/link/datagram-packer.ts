// Numbers the unreliable messages (datagrams) of a direct path. If the application has enabled
// error correction, a *repeater* sends copies of recent datagrams along with each new one, and
// recognizes the peer's copies by the numbers that it has already received.

import { encode } from '../base/basic-codecs.ts'
import { DATAGRAM, type Repeater, type UnpackedDatagram, unpackDatagram } from './datagrams.ts'
import type { LinkSettings } from './limits.ts'

export class DatagramPacker {
  /** The application can change these at any time, so we read them for each datagram. */
  readonly #settings: Partial<LinkSettings>
  #lastNumber = 0
  #repeater: Repeater | undefined

  constructor(settings: Partial<LinkSettings>) {
    this.#settings = settings
  }

  /**
   * Forgets the numbers that we have received. Call this for a new path, because the peer may have
   * started to count afresh. Our own numbers just continue.
   */
  reset(): void {
    this.#repeater = undefined
  }

  /** Returns what to send on the direct path for one datagram. */
  pack(data: Uint8Array, nowMs: number): Uint8Array[] {
    const number = ++this.#lastNumber
    const copies = this.#getRepeater()?.copiesWith(number, data, nowMs) ?? []
    return [...copies, encode(DATAGRAM, { kind: 'original', number, data })]
  }

  /** Decodes what the peer has sent. The result has no data if it is a duplicate. */
  unpack(bytes: Uint8Array): UnpackedDatagram {
    return unpackDatagram(bytes, this.#getRepeater())
  }

  /** Returns undefined while error correction is turned off. */
  #getRepeater(): Repeater | undefined {
    const createRepeater = this.#settings.repeater
    if (createRepeater === undefined) {
      this.#repeater = undefined
    } else {
      this.#repeater ??= createRepeater()
    }

    return this.#repeater
  }
}
