// The inbox's records of what it has received. It has one for each *sequence*, which is the
// numbered messages from one sender at one priority. Anybody can start a sequence, so the table is
// bounded.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_PEERS_MAX, MAIL_TTL_MAX_MS } from '../limits.ts'
import { oldestOfHeaviestSender } from './capacity.ts'
import { sequenceKey } from './record-keys.ts'
import type { Arrival, InboxSequence } from './types.ts'

/**
 * The number of sequences that we remember for one peer, and in total. At the first limit we forget
 * that peer's least recently used sequence, and at the second that of the peer with the most
 * sequences. The unacknowledged messages of a forgotten sequence could be delivered twice.
 */
export const SEQUENCES_PER_PEER_MAX = 64
const SEQUENCES_MAX = 4 * MAIL_PEERS_MAX
/** After this long without a message, a sequence has none left that its sender could repeat. */
const SEQUENCE_IDLE_MS = MAIL_TTL_MAX_MS + MAIL_CLOCK_SKEW_MS

export class SequenceTable {
  /** The least recently used sequence comes first. */
  readonly #sequences = new Map<string, InboxSequence>()
  readonly #onForgotten: (sequence: InboxSequence) => void

  constructor(stored: readonly InboxSequence[], onForgotten: (sequence: InboxSequence) => void) {
    this.#onForgotten = onForgotten

    for (const sequence of stored.toSorted(
      (one, other) => one.lastArrivalDateMs - other.lastArrivalDateMs,
    )) {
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
    const fromNewest = { device, accessKey, ackKey, highestSeenNumber: number }

    let sequence = this.find(from, id)
    if (sequence === undefined) {
      this.#makeRoom(from)
      sequence = {
        from,
        id,
        ...fromNewest,
        lastArrivalDateMs: dateMs,
        revision: 0,
        isAckOwed: false,
        ranges: [],
      }
    } else if (number >= sequence.highestSeenNumber) {
      // Only the newest message decides where acknowledgements go, so that a late one cannot bring
      // back an old key.
      Object.assign(sequence, fromNewest)
    }

    sequence.lastArrivalDateMs = dateMs
    this.#sequences.delete(sequenceKey(from, id))
    this.#sequences.set(sequenceKey(from, id), sequence)

    return sequence
  }

  forgetIdle(dateMs: number): void {
    for (const sequence of this.#sequences.values()) {
      if (dateMs < sequence.lastArrivalDateMs + SEQUENCE_IDLE_MS) {
        return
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
