// The *signals* with which the two ends of a call negotiate it, and the limits on what a peer can
// make us do with them. They travel as JSON over the link between the peers.

export interface Signal extends SignalContent {
  /** The number of the sender's call. */
  readonly from: number
  /** The number of the receiver's call, once the sender knows it. */
  readonly to?: number | undefined
  /** Accompanies a description: the number of this offer, or of the offer that it answers. */
  readonly offerNumber?: number | undefined
}

/** A signal without any of these fields only tells the receiver the number of the sender's call. */
export interface SignalContent {
  readonly description?: Description
  /** Accompanies a description, and lists all streams that its sender shares. */
  readonly streams?: readonly ListedStream[]
  /** An ICE candidate, which only the browser reads. */
  readonly candidate?: object
  /** Asks the other side to restart ICE, because only one of the two may do that. */
  readonly needsIceRestart?: boolean
}

/** A WebRTC session description. */
export interface Description {
  readonly type: 'offer' | 'answer' | 'pranswer' | 'rollback'
  readonly sdp?: string
}

export interface ListedStream {
  readonly id: string
  readonly room: string
  /** The application's metadata, as CBOR in base64url. */
  readonly metadata: string
}

/** How often a peer can make us begin its call again, which takes a new RTCPeerConnection. */
export const RESTART_RATE = { perSecond: 0.1, burst: 5 }
/** The number of peers whose restarts are counted at one time. */
export const RESTARTING_PEERS_MAX = 256

// ---- signals that arrive early ------------------------------------------------------------------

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

/**
 * Holds signals until their sender is allowed to call us. A peer can see us join a room, and start
 * its call, before we have the room's roster. Any linked peer can send such signals, so they are
 * limited in age and size. `Sender` is an endpoint, and all endpoints of a peer share one limit.
 */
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
