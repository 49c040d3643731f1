// The inbox's record of each sequence. Anybody can start a sequence, so the table is bounded. If we
// have to forget one, its unacknowledged messages may be delivered twice.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_PEERS_MAX, MAIL_TTL_MAX_MS } from '../limits.ts'
import { oldestOfHeaviestSender } from './capacity.ts'
import type { Arrival, InboxSequence } from './types.ts'
import { sequenceKey } from './types.ts'

/** At this limit, a peer's new sequence replaces its least recently used one. */
export const SEQUENCES_PER_PEER_MAX = 64
/** At this limit, the peer with the most sequences loses its least recently used one. */
const SEQUENCES_MAX = 4 * MAIL_PEERS_MAX
/** After this long without a message, a sequence has none left that its sender could repeat. */
const SEQUENCE_IDLE_MS = MAIL_TTL_MAX_MS + MAIL_CLOCK_SKEW_MS

export class SequenceTable {
  /** The least recently used sequence comes first. */
  readonly #sequences = new Map<string, InboxSequence>()
  readonly #onForgotten: (sequence: InboxSequence) => void

  constructor(stored: readonly InboxSequence[], onForgotten: (sequence: InboxSequence) => void) {
    this.#onForgotten = onForgotten

    const oldestFirst = stored.toSorted(
      (one, other) => one.lastArrivalDateMs - other.lastArrivalDateMs,
    )
    for (const sequence of oldestFirst) {
      this.#sequences.set(sequenceKey(sequence.from, sequence.id), sequence)
    }
  }

  get all(): InboxSequence[] {
    return [...this.#sequences.values()]
  }

  find(from: PeerId, id: string): InboxSequence | undefined {
    return this.#sequences.get(sequenceKey(from, id))
  }

  /** Finds or creates the sequence of an arrival, and marks it as the most recently used. */
  recordArrival({ from, device, accessKey, part }: Arrival, dateMs: number): InboxSequence {
    const { sequenceId: id, ackKey, number } = part.header
    // Each message says which device gets our acknowledgements, and has the keys for mailing them.
    const ackDestination = { device, accessKey, ackKey }

    let sequence = this.find(from, id)
    if (sequence === undefined) {
      this.#makeRoom(from)
      sequence = {
        from,
        id,
        ...ackDestination,
        highestSeenNumber: number,
        lastArrivalDateMs: dateMs,
        revision: 0,
        isAckOwed: false,
        ranges: [],
      }
    } else if (number >= sequence.highestSeenNumber) {
      // Only the newest message decides where acknowledgements go, so that a late one cannot bring
      // back an old key.
      Object.assign(sequence, ackDestination)
      sequence.highestSeenNumber = number
    }

    sequence.lastArrivalDateMs = dateMs

    // Inserting the sequence again moves it to the end of the map.
    const key = sequenceKey(from, id)
    this.#sequences.delete(key)
    this.#sequences.set(key, sequence)

    return sequence
  }

  forgetIdle(dateMs: number): void {
    for (const sequence of this.#sequences.values()) {
      if (dateMs < sequence.lastArrivalDateMs + SEQUENCE_IDLE_MS) {
        return // All further sequences were used even more recently.
      }

      this.#forget(sequence)
    }
  }

  #makeRoom(peer: PeerId): void {
    const { all } = this
    const fromPeer = all.filter(({ from }) => from === peer)

    if (fromPeer.length >= SEQUENCES_PER_PEER_MAX) {
      this.#forget(fromPeer[0] as InboxSequence)
    } else if (all.length >= SEQUENCES_MAX) {
      this.#forget(oldestOfHeaviestSender(all, (sequences) => sequences.length))
    }
  }

  #forget(sequence: InboxSequence): void {
    this.#sequences.delete(sequenceKey(sequence.from, sequence.id))
    this.#onForgotten(sequence)
  }
}
