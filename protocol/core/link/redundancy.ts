// The two ways in which a link with a direct path sends data more than once, so that a lost packet
// delays nothing. Datagrams can be repeated on the direct path, and the application's critical
// messages can take the relay as well.
//
// A *lane* is an ordered queue of a link's reliable messages, which it sends in *fragments*.

import { encode } from '../base/basic-codecs.ts'
import type { LinkDataFrame } from '../wire/frames.ts'
import { DATAGRAM, type Repeater, type UnpackedDatagram, unpackDatagram } from './datagrams.ts'
import { FRAGMENT_BYTES_MAX, type LinkSettings } from './limits.ts'
import type { SendingLane } from './sender.ts'

/** Numbers the datagrams of a direct path, and adds copies if the application has enabled that. */
export class DatagramPacker {
  readonly #settings: Partial<LinkSettings>
  #lastNumber = 0
  /** Sends copies of recent datagrams along with a new one. Undefined while that is turned off. */
  #repeater: Repeater | undefined

  constructor(settings: Partial<LinkSettings>) {
    this.#settings = settings
  }

  /** Call this for a new path. The peer may have a new link, which numbers datagrams afresh. */
  reset(): void {
    this.#repeater = undefined
  }

  /** Returns what to send on the direct path for one datagram. */
  pack(data: Uint8Array, nowMs: number): Uint8Array[] {
    this.#applySettings()

    const number = ++this.#lastNumber
    const copies = this.#repeater?.copiesWith(number, data, nowMs) ?? []
    return [...copies, encode(DATAGRAM, { kind: 'original', number, data })]
  }

  unpack(bytes: Uint8Array): UnpackedDatagram {
    this.#applySettings()
    return unpackDatagram(bytes, this.#repeater)
  }

  /** The application can turn the repeater on or off while the path is open. */
  #applySettings(): void {
    const createRepeater = this.#settings.repeater
    if (createRepeater === undefined) {
      this.#repeater = undefined
    } else {
      this.#repeater ??= createRepeater()
    }
  }
}

/**
 * True if the lane's newest fragment belongs to a critical message of the application. The receiver
 * cannot deliver that message without the unacknowledged ones before it, so all of them together
 * must be no larger than one full fragment.
 */
export function isWorthDuplicating({ inFlight, lane, bytesInFlight }: SendingLane): boolean {
  const message = inFlight.at(inFlight.length - 1)?.message
  const isApplicationLane = lane === 'messages'
  if (!isApplicationLane || message?.priority !== 'critical') {
    return false
  }

  const unsentBytes = message.data.length - message.sentBytes
  return bytesInFlight + unsentBytes <= FRAGMENT_BYTES_MAX
}

/** Returns copies of the newest unacknowledged fragments, back to one that was already resent. */
export function duplicateInFlight(sending: SendingLane): LinkDataFrame[] {
  const newestFirst: LinkDataFrame[] = []

  for (let index = sending.inFlight.length - 1; index >= 0; index--) {
    const fragment = sending.inFlight.at(index)
    if (fragment === undefined || fragment.wasResent) {
      break
    }

    newestFirst.push(sending.duplicate(fragment))
  }

  return newestFirst.reverse()
}
