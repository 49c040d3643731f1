// Holds the signalling messages of a media call until their sender is allowed to call us. A peer
// can see us join a room, and start its call, before we have the room's list of members. Any linked
// peer can send such signals, so they are limited in age and size.

export const EARLY_AGE_MAX_MS = 30_000
export const EARLY_BYTES_OF_PEER_MAX = 256_000
/**
 * The limit for all peers together. An honest signal waits only for a moment, so the oldest ones
 * are dropped, and strangers cannot fill the space ahead of a real call.
 */
export const EARLY_BYTES_MAX = 4_000_000
/** A smaller signal counts as this size, which bounds the number of signals too. */
const COST_BYTES_MIN = 1_000

export interface EarlySignal<Sender> {
  readonly from: Sender
  readonly bytes: Uint8Array
  readonly atMs: number
}

/** `Sender` is an endpoint. All endpoints with the same peer id share one limit. */
export class EarlySignals<Sender extends { readonly id: string }> {
  /** Oldest first. */
  #signals: EarlySignal<Sender>[] = []

  /** Returns how many signals had to be dropped for lack of space: this one, or older ones. */
  hold(from: Sender, bytes: Uint8Array, nowMs: number): number {
    this.#forgetExpired(nowMs)

    const signal = { from, bytes, atMs: nowMs }
    const signalsOfPeer = this.#signals.filter((held) => held.from.id === from.id)
    if (totalCost([...signalsOfPeer, signal]) > EARLY_BYTES_OF_PEER_MAX) {
      return 1
    }

    this.#signals.push(signal)

    let droppedCount = 0
    let heldBytes = totalCost(this.#signals)
    while (heldBytes > EARLY_BYTES_MAX) {
      const oldest = this.#signals.splice(0, 1)
      heldBytes -= totalCost(oldest)
      droppedCount++
    }

    return droppedCount
  }

  /** Removes and returns the signals whose senders may call us by now, in order of arrival. */
  release(mayCall: (from: Sender) => boolean, nowMs: number): EarlySignal<Sender>[] {
    this.#forgetExpired(nowMs)

    const released = new Set(this.#signals.filter(({ from }) => mayCall(from)))
    this.#signals = this.#signals.filter((signal) => !released.has(signal))

    return [...released]
  }

  #forgetExpired(nowMs: number): void {
    this.#signals = this.#signals.filter(({ atMs }) => nowMs - atMs < EARLY_AGE_MAX_MS)
  }
}

function totalCost(signals: readonly EarlySignal<unknown>[]): number {
  return signals.reduce((sum, { bytes }) => sum + Math.max(COST_BYTES_MIN, bytes.length), 0)
}
