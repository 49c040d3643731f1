// Limits how many frames from one peer may wait for their signatures to be checked, so that a flood
// cannot fill the queue of an agreement's member (member.ts).

const FRAMES_PER_PEER_MAX = 64

export class UnverifiedFrames {
  readonly #countByPeer = new Map<string, number>()

  /** Counts a frame, or returns false if the peer already has too many. */
  tryAdd(peer: string): boolean {
    const count = this.#countByPeer.get(peer) ?? 0
    if (count >= FRAMES_PER_PEER_MAX) {
      return false
    }

    this.#countByPeer.set(peer, count + 1)
    return true
  }

  remove(peer: string): void {
    const count = this.#countByPeer.get(peer) ?? 0
    if (count > 1) {
      this.#countByPeer.set(peer, count - 1)
    } else {
      this.#countByPeer.delete(peer)
    }
  }
}
