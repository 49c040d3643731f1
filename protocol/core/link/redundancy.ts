// Forward error correction for the datagrams on a direct path. The relay needs none, because it
// runs over TCP.
//
// Datagrams are numbered. From the gaps in those numbers, the receiver measures the loss rate, and
// asks for as many copies of each datagram as it takes to make loss rare. Pings cannot measure
// this, because they use a reliable channel and pause while data arrives. As in RFC 2198, copies
// travel with later datagrams, so they add bytes to packets that are sent anyway. The receiver
// discards duplicates.

import * as t from '../base/basic-codecs.ts'

const numbered = { number: t.u32, data: t.rest }
/**
 * The contents of a `linkDatagram` frame on a direct path. A `report` asks for this number of
 * copies from now on.
 */
const DATAGRAM = t.union({
  original: numbered,
  copy: numbered,
  report: { copies: t.oneOf(0, 1, 2, 3) },
})

/**
 * The receiver asks for the fewest copies that bring independent losses down to this rate. Three
 * copies do that up to a loss of 27%.
 */
const RESIDUAL_LOSS = 0.005
/**
 * The number of datagrams in one measurement. The loss rate follows a higher measurement at once,
 * and a lower one gradually.
 */
const SAMPLE_DATAGRAMS = 50
const LOSS_DECAY = 0.8
/**
 * Copies are added only while the datagram and its copies fit into one packet. Each also needs a
 * few bytes of headers.
 */
const PACKET_BYTES = 1_000
const HEADER_BYTES = 10
/**
 * Datagrams that are sent closer together than this probably share a packet, and would be lost
 * together.
 */
const SPACING_MS = 4
/** A datagram that is older than this is assumed to be out of date, and is not repeated. */
const AGE_MAX_MS = 500
/**
 * The size of the window for detecting duplicates. A datagram that has been overtaken by this many
 * others may be dropped.
 */
const WINDOW = 256

/**
 * `data` is for the application, and is undefined for a duplicate, a report or malformed bytes.
 * `report` must be sent back reliably.
 */
export type Unpacked = {
  readonly data?: Uint8Array | undefined
  readonly report?: Uint8Array | undefined
}

export class DatagramSender {
  /** The number of copies that the receiver has asked for. */
  requested = 0
  #number = 0
  #recent: {
    readonly copy: Uint8Array
    readonly untilMs: number
    sentAtMs: number
    left: number
  }[] = []

  /**
   * Returns the datagrams to send: the copies that are due, followed by the new datagram, which
   * will be repeated `copies` times.
   */
  pack(data: Uint8Array, copies: number, nowMs: number): Uint8Array[] {
    const number = ++this.#number
    const datagrams: Uint8Array[] = []
    let space = PACKET_BYTES - data.length
    this.#recent = this.#recent
      .filter(({ left, untilMs }) => left > 0 && nowMs < untilMs)
      .slice(-WINDOW / 2)
    for (const recent of this.#recent.toReversed()) {
      if (nowMs < recent.sentAtMs + SPACING_MS || recent.copy.length + HEADER_BYTES > space)
        continue
      space -= recent.copy.length + HEADER_BYTES
      recent.sentAtMs = nowMs
      recent.left--
      datagrams.unshift(recent.copy)
    }
    if (copies > 0 && data.length < PACKET_BYTES) {
      const copy = t.encode(DATAGRAM, { kind: 'copy', number, data })
      this.#recent.push({ copy, untilMs: nowMs + AGE_MAX_MS, sentAtMs: nowMs, left: copies })
    }
    return [...datagrams, t.encode(DATAGRAM, { kind: 'original', number, data })]
  }
}

export class DatagramReceiver {
  /** The highest number received so far, for each remainder modulo `WINDOW`. */
  readonly #seen = new Uint32Array(WINDOW)
  #sample: { readonly after: number; received: number } | undefined
  #loss = 0
  #reported: number | undefined

  /** Reports from the peer are passed on to our own `sender`. */
  unpack(bytes: Uint8Array, sender: DatagramSender): Unpacked {
    const datagram = t.tryDecode(DATAGRAM, bytes)
    if (datagram?.kind === 'report') sender.requested = datagram.copies
    if (datagram === undefined || datagram.kind === 'report') return {}
    const { kind, number, data } = datagram
    const isNew = number > (this.#seen[number % WINDOW] as number)
    if (isNew) this.#seen[number % WINDOW] = number
    return {
      data: isNew ? data : undefined,
      report: kind === 'original' ? this.#measure(number) : undefined,
    }
  }

  /** Returns a report if the number of copies that we need has changed. */
  #measure(number: number): Uint8Array | undefined {
    this.#sample ??= { after: number - 1, received: 0 }
    const [received, sent] = [++this.#sample.received, number - this.#sample.after]
    if (sent < SAMPLE_DATAGRAMS) return undefined
    this.#sample = { after: number, received: 0 }
    this.#loss = Math.max(1 - received / sent, this.#loss * LOSS_DECAY)
    const copies =
      ([0, 1, 2] as const).find((each) => this.#loss ** (each + 1) <= RESIDUAL_LOSS) ?? 3
    if (copies === this.#reported) return undefined
    this.#reported = copies
    return t.encode(DATAGRAM, { kind: 'report', copies })
  }
}
