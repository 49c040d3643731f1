// Adds sequence numbers to the unreliable messages exchanged with one neighbour. On a high-latency link, each datagram also contains the
// previous one (RFC 2198), because retransmitting a lost message would take too long.

import { NO_BYTES } from '../core/base/units.ts'

/** An unreliable message includes the previous one only if both fit in one packet. */
const REPEAT_BYTES_MAX = 1_000

export interface Datagram {
  readonly number: number
  readonly previous: Uint8Array
  readonly bytes: Uint8Array
}

/** The size of the window for detecting duplicates. A datagram that has been overtaken by this many others may be dropped. */
const WINDOW = 64

export class Datagrams {
  #sent = 0
  #last: Uint8Array = NO_BYTES
  /** The highest sequence number received so far, for each remainder modulo `WINDOW`. */
  readonly #seen = new Uint32Array(WINDOW)

  pack(bytes: Uint8Array, repeats: boolean): Datagram {
    const previous = repeats && this.#last.length + bytes.length <= REPEAT_BYTES_MAX ? this.#last : NO_BYTES
    this.#last = repeats ? bytes.slice() : NO_BYTES
    return { number: ++this.#sent, previous, bytes }
  }

  /** Returns the messages in the datagram that have not been received before. */
  unpack({ number, previous, bytes }: Datagram): Uint8Array[] {
    const recovered = previous.length > 0 && this.#isNew(number - 1) ? [previous] : []
    return this.#isNew(number) ? [...recovered, bytes] : recovered
  }

  #isNew(number: number): boolean {
    if (number <= (this.#seen[number % WINDOW] ?? number)) return false
    this.#seen[number % WINDOW] = number
    return true
  }
}
