// Tracks the peers that discovery is linked to, is connecting to, or has just failed to reach.

import { sharedBits } from '../../key-space.ts'
import { FAILURE_PAUSE_MS } from './limits.ts'
import type { LinkedNode } from './link-eviction.ts'
import type { DiscoveryRoomView, RoomPrefix } from './room-view.ts'
import type { DiscoveryConfig, DiscoveryEffect } from './types.ts'

export class DiscoveryConnections {
  readonly #config: DiscoveryConfig
  readonly #emit: (effect: DiscoveryEffect) => void
  readonly #linkedPeers = new Map<string, LinkedNode<string>>()
  /** Peers that we are connecting to, each with the prefix of the room in which we found it. */
  readonly #prefixByConnectingPeer = new Map<string, RoomPrefix>()
  /** When each peer that has just failed may be tried again. */
  readonly #pausedUntilMs = new Map<string, number>()

  constructor(config: DiscoveryConfig, emit: (effect: DiscoveryEffect) => void) {
    this.#config = config
    this.#emit = emit
  }

  /** Returns true if an attempt began. */
  connect(room: DiscoveryRoomView, peer: string): boolean {
    if (
      this.#linkedPeers.has(peer) ||
      this.#prefixByConnectingPeer.has(peer) ||
      !this.#config.hasCapacity()
    ) {
      return false
    }

    this.#prefixByConnectingPeer.set(peer, room.prefix)
    this.#emit({ kind: 'connect', room: room.prefix, peer })

    return true
  }

  isBackingOff(peer: string): boolean {
    return this.#pausedUntilMs.has(peer) || this.#config.isBackingOff(peer)
  }

  hasLinkInBucket(bucket: number): boolean {
    return [...this.#linkedPeers.values()].some(
      ({ node }) => sharedBits(this.#config.self, node) === bucket,
    )
  }

  isLinked(peer: string): boolean {
    return this.#linkedPeers.has(peer)
  }

  listLinked(): LinkedNode<string>[] {
    return [...this.#linkedPeers.values()]
  }

  isConnectingIn(room: DiscoveryRoomView): boolean {
    return [...this.#prefixByConnectingPeer.values()].includes(room.prefix)
  }

  onLinked(peer: string, node: Uint8Array): void {
    const known = this.#linkedPeers.get(peer)
    if (known !== undefined) {
      this.#linkedPeers.set(peer, { ...known, node })
      return
    }

    const isInbound = !this.#prefixByConnectingPeer.has(peer)
    this.#prefixByConnectingPeer.delete(peer)
    this.#linkedPeers.set(peer, { peer, node, isInbound })
  }

  onUnlinked(peer: string): void {
    this.#linkedPeers.delete(peer)
  }

  onFailed(peer: string, nowMs: number): void {
    this.#prefixByConnectingPeer.delete(peer)
    this.#pausedUntilMs.set(peer, nowMs + FAILURE_PAUSE_MS)
  }

  endExpiredPauses(nowMs: number): void {
    for (const [peer, untilMs] of this.#pausedUntilMs) {
      if (nowMs >= untilMs) {
        this.#pausedUntilMs.delete(peer)
      }
    }
  }
}
