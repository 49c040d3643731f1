// The format of datagrams on a direct path. Datagrams are unreliable, and normally sent once. A
// feature can supply a *repeater*, which sends extra copies as forward error correction. A peer
// without a repeater ignores those copies.

import * as t from '../base/basic-codecs.ts'

const numbered = { number: t.u32, data: t.rest }

/**
 * The contents of a `linkDatagram` frame on a direct path. A `copy` repeats the `original` that has
 * the same number. A `report` travels the other way: with it, the receiver tells the sender how
 * many copies of each datagram to send from now on.
 */
export const DATAGRAM = t.union({
  original: numbered,
  copy: numbered,
  report: { copies: t.oneOf(0, 1, 2, 3) },
})
export type Datagram = t.Infer<typeof DATAGRAM>

export interface UnpackedDatagram {
  /** The application's data. Undefined for a duplicate, a report or malformed bytes. */
  readonly data?: Uint8Array | undefined
  /** A report that must be sent back to the peer reliably. */
  readonly report?: Uint8Array | undefined
}

/** Corrects errors on one direct path. */
export interface Repeater {
  /** Returns the copies of earlier datagrams that should travel with this one. */
  copiesWith(number: number, data: Uint8Array, nowMs: number): Uint8Array[]
  receive(datagram: Datagram): UnpackedDatagram
}

/** Decodes a received datagram. Without a repeater, only originals yield data. */
export function unpackDatagram(
  bytes: Uint8Array,
  repeater: Repeater | undefined,
): UnpackedDatagram {
  const datagram = t.tryDecode(DATAGRAM, bytes)
  if (datagram === undefined) {
    return {}
  }

  if (repeater !== undefined) {
    return repeater.receive(datagram)
  }

  return datagram.kind === 'original' ? datagram : {}
}
