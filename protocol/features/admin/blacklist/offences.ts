// Defines the offences that can get a peer banned, and counts them. Each Durable Object or Worker
// collects a peer's offences in an `OffenceCounter`, and then reports them to the network's
// blacklist (machine.ts), which decides on the ban.
//
// Only messages that a peer sent with its own pass or over its own socket count, so no peer can be
// blamed for another's actions.

import { BoundedMap } from '../../../core/base/containers/bounded-map.ts'
import { type PeerId, peerIdText } from '../../../core/identity/peer-id.ts'
import { BAN_WEIGHT_MIN } from './limits.ts'

/** A peer is banned once the weights of its recent offences add up to `BAN_WEIGHT_MIN`. */
export const OFFENCE_WEIGHTS = {
  /** The peer kept sending frames after hundreds of them had been refused. */
  flooding: 10,
  /**
   * The peer wrote a record with a wrong signature, or under a key that does not match the record.
   */
  forged: 2,
  /**
   * The client of another library sent a frame that cannot be decoded. Our own clients are not
   * reported for that, because they may be newer than the edge. Their rate limits still apply.
   */
  malformed: 0.25,
  /** The peer sent a frame that is not allowed on that socket. */
  unexpected: 0.25,
  'too-large': 0.25,
  /**
   * The peer wrote to the DHT although its quota was full. It takes a thousand such writes to be
   * banned.
   */
  'over-quota': 0.01,
} as const
/**
 * An object reports a peer once its offences reach this weight. The value is a quarter of the ban
 * threshold, so a single unexpected frame causes no report.
 */
export const REPORT_WEIGHT_MIN = BAN_WEIGHT_MIN / 4
/**
 * Maximum number of peers whose offences an object tracks. Beyond that, the peer whose last offence
 * is oldest is evicted.
 */
export const OFFENDERS_COUNTED_MAX = 1_024

export type Offence = keyof typeof OFFENCE_WEIGHTS
export const OFFENCES = Object.keys(OFFENCE_WEIGHTS) as readonly Offence[]

export type OffenceCounts = Readonly<Partial<Record<Offence, number>>>

/** The offences of one peer, as objects and Workers report them to the blacklist. */
export interface OffenceReport {
  readonly peer: Uint8Array
  readonly counts: OffenceCounts
}

/** Returns the offence behind the reason for dropping a frame, or undefined if it is not one. */
export function toOffence(reason: string): Offence | undefined {
  if (reason === 'wrong-signature' || reason === 'wrong-key') {
    return 'forged'
  }

  return OFFENCES.find((offence) => offence === reason)
}

export function offenceWeight(counts: OffenceCounts): number {
  return OFFENCES.reduce(
    (sum, offence) => sum + (counts[offence] ?? 0) * OFFENCE_WEIGHTS[offence],
    0,
  )
}

export function mostSevere(counts: OffenceCounts): Offence {
  const weight = (offence: Offence) => (counts[offence] ?? 0) * OFFENCE_WEIGHTS[offence]
  return OFFENCES.reduce((worst, offence) => (weight(offence) > weight(worst) ? offence : worst))
}

export function addOffenceCounts(a: OffenceCounts, b: OffenceCounts): OffenceCounts {
  const sum = { ...a } as Partial<Record<Offence, number>>
  for (const offence of OFFENCES) {
    if (b[offence] !== undefined) {
      sum[offence] = (sum[offence] ?? 0) + b[offence]
    }
  }

  return sum
}

/**
 * Accumulates each peer's offences until they are worth reporting, so that a single mistake is
 * never reported.
 */
export class OffenceCounter {
  readonly #peers = new BoundedMap<PeerId, OffenceCounts>(OFFENDERS_COUNTED_MAX)

  /** Counts one offence. Returns a report, and starts again from zero, once there are enough. */
  count(peer: Uint8Array, offence: Offence): OffenceReport | undefined {
    const id = peerIdText(peer)
    const counts = addOffenceCounts(this.#peers.get(id) ?? {}, { [offence]: 1 })
    this.#peers.delete(id)

    if (offenceWeight(counts) >= REPORT_WEIGHT_MIN) {
      return { peer, counts }
    }

    this.#peers.set(id, counts)
    return undefined
  }
}
