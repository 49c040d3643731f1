// Forward error correction for the datagrams on a direct path. A path through the edge needs none,
// because it runs over TCP. It is off by default, because WebRTC retransmits a lost datagram twice,
// and we have measured no gain on top of that (docs/measurements.md).
//
// Datagrams are numbered from 1. From the gaps in those numbers, the receiver measures the loss
// rate, and asks for as many copies of each datagram as it takes to make loss rare. Pings cannot
// measure this, because they use a reliable channel and pause while data arrives. As in RFC 2198,
// copies travel with later datagrams, so they add bytes to packets that are sent anyway. The
// receiver discards duplicates.

import * as t from '../core/base/basic-codecs.ts'
import {
  DATAGRAM,
  type Datagram,
  type Repeater,
  type UnpackedDatagram,
} from '../core/link/datagrams.ts'

/**
 * The receiver asks for the fewest copies that bring independent losses down to this rate. Three
 * copies do that up to a loss of 27%.
 */
const RESIDUAL_LOSS = 0.005
const COPIES_MAX = 3
/** The numbers of copies that a report can ask for. */
const COPY_COUNTS = [0, 1, 2, COPIES_MAX] as const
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
const DUPLICATE_WINDOW = 256
/** Only this many datagrams are repeated, so that their copies stay well within that window. */
const RECENT_MAX = DUPLICATE_WINDOW / 2

/**
 * Creates the error correction of one link. A `report` datagram says how many copies the peer
 * wants.
 */
export function createRepeater(): Repeater {
  const sender = new DatagramSender()
  const receiver = new DatagramReceiver()

  return {
    // Called for each new datagram. Returns copies of earlier ones, to send in the same packet.
    copiesWith(sequence, data, nowMs) {
      const dueCopies = sender.takeDueCopies(PACKET_BYTES - data.length, nowMs)
      sender.remember(sequence, data, nowMs)
      return dueCopies
    },

    receive(datagram) {
      if (datagram.kind !== 'report') {
        return receiver.receive(datagram)
      }

      sender.setWantedCopies(datagram.copies)
      return {}
    },
  }
}

/** A datagram that was sent recently, and may still be repeated. */
interface RecentDatagram {
  /** The datagram, already encoded as a copy. */
  readonly copy: Uint8Array
  readonly untilMs: number
  /** When the original or its latest copy was sent. */
  sentAtMs: number
  copiesLeft: number
}

class DatagramSender {
  #wantedCopies = 0
  #recent: RecentDatagram[] = []

  /** Sets how many copies of each later datagram are sent. */
  setWantedCopies(copies: number): void {
    this.#wantedCopies = copies
  }

  /** Returns as many due copies as fit into the space, and counts them as sent. */
  takeDueCopies(spaceBytes: number, nowMs: number): Uint8Array[] {
    this.#recent = this.#recent
      .filter(({ copiesLeft, untilMs }) => copiesLeft > 0 && nowMs < untilMs)
      .slice(-RECENT_MAX)

    // The newest datagrams get the free space in the packet first.
    const dueCopies: Uint8Array[] = []
    let freeBytes = spaceBytes
    for (const recent of this.#recent.toReversed()) {
      const neededBytes = recent.copy.length + HEADER_BYTES
      const isTooSoon = nowMs < recent.sentAtMs + SPACING_MS
      if (isTooSoon || neededBytes > freeBytes) {
        continue
      }

      freeBytes -= neededBytes
      recent.sentAtMs = nowMs
      recent.copiesLeft--
      dueCopies.unshift(recent.copy)
    }

    return dueCopies
  }

  /** Keeps a datagram that has just been sent, so that it is repeated with later ones. */
  remember(sequence: number, data: Uint8Array, nowMs: number): void {
    const copiesLeft = this.#wantedCopies
    if (copiesLeft > 0 && data.length < PACKET_BYTES) {
      const copy = t.encode(DATAGRAM, { kind: 'copy', number: sequence, data })
      this.#recent.push({ copy, untilMs: nowMs + AGE_MAX_MS, sentAtMs: nowMs, copiesLeft })
    }
  }
}

class DatagramReceiver {
  /** The highest number received so far, for each remainder modulo `DUPLICATE_WINDOW`, or 0. */
  readonly #highestSequences = new Uint32Array(DUPLICATE_WINDOW)
  /** The current measurement, which covers the datagrams with numbers above `after`. */
  #sample: { readonly after: number; received: number } | undefined
  /** Earlier datagrams may have been delivered before error correction was turned on. */
  #firstSequence = Number.POSITIVE_INFINITY
  /** The estimated fraction of datagrams that are lost. */
  #loss = 0
  #reportedCopies: number | undefined

  receive({
    kind,
    number: sequence,
    data,
  }: Exclude<Datagram, { kind: 'report' }>): UnpackedDatagram {
    if (kind === 'original') {
      this.#firstSequence = Math.min(this.#firstSequence, sequence)
    }

    return {
      data: this.#markIfNew(sequence) ? data : undefined,
      report: kind === 'original' ? this.#measure(sequence) : undefined,
    }
  }

  /** Records the number as received. Returns false if it has been received before. */
  #markIfNew(sequence: number): boolean {
    // A datagram that is older than the first original we saw may have been delivered before error
    // correction was turned on. We have no record of those, so we treat it as a duplicate.
    if (sequence < this.#firstSequence) {
      return false
    }

    const index = sequence % DUPLICATE_WINDOW
    if (sequence <= (this.#highestSequences[index] ?? 0)) {
      return false
    }

    this.#highestSequences[index] = sequence
    return true
  }

  /**
   * Counts an original datagram towards the loss measurement. When a sample is complete, returns a
   * report with the number of copies that we want. An unchanged count is reported again, because
   * the sender may have turned error correction on since our last report. Only a repeated zero is
   * left out.
   */
  #measure(sequence: number): Uint8Array | undefined {
    this.#sample ??= { after: sequence - 1, received: 0 }

    this.#sample.received++

    const { received, after } = this.#sample
    const sent = sequence - after
    if (sent < SAMPLE_DATAGRAMS) {
      return undefined
    }

    this.#sample = { after: sequence, received: 0 }
    this.#loss = Math.max(1 - received / sent, this.#loss * LOSS_DECAY)

    const copies = copiesNeededFor(this.#loss)
    if (copies === 0 && this.#reportedCopies === 0) {
      return undefined
    }

    this.#reportedCopies = copies
    return t.encode(DATAGRAM, { kind: 'report', copies })
  }
}

function copiesNeededFor(loss: number): (typeof COPY_COUNTS)[number] {
  // A datagram is lost only if the original and all of its copies are.
  const isEnough = (copies: number) => loss ** (copies + 1) <= RESIDUAL_LOSS
  return COPY_COUNTS.find(isEnough) ?? COPIES_MAX
}
