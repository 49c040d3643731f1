// Implements the `confirmations` option of `send`. The publisher asks its neighbours whether they
// have a message, until enough different peers have said so.
//
// Neighbours (subscribers with a direct link) normally announce the ids of their messages, but that
// is not enough here: a subscriber does not announce a message to the neighbour that it came from,
// and devices such as phones announce nothing. The question also serves as an announcement, so a
// neighbour that lacks the message fetches it from the publisher.

import { NEVER } from '../../core/base/units.ts'
import { idFrames } from '../frames.ts'
import type { GossipSettings } from './limits.ts'
import type { Neighbour } from './neighbour.ts'
import type { Emit } from './types.ts'

interface Ports {
  readonly settings: GossipSettings
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly emit: Emit
}

export class Confirmations {
  #wakeAtMs = NEVER
  /**
   * For each message id, the number of confirmations that it needs, and the peers that have
   * confirmed it.
   */
  readonly #pending = new Map<string, { readonly needed: number; readonly peers: Set<string> }>()
  readonly #ports: Ports

  constructor(ports: Ports) {
    this.#ports = ports
  }

  get wakeAtMs(): number {
    return this.#wakeAtMs
  }

  /** Starts to collect confirmations for a message. The neighbours are asked at the next `wake`. */
  collect(id: string, needed: number, nowMs: number): void {
    this.#pending.set(id, { needed, peers: new Set() })
    this.#wakeAtMs = Math.min(this.#wakeAtMs, nowMs)
  }

  cancel(id: string): void {
    this.#pending.delete(id)
  }

  /** Records that a peer has the message. Several tabs of one peer count once. */
  recordConfirmation(id: string, peer: string): void {
    const entry = this.#pending.get(id)
    if (entry === undefined || entry.peers.has(peer)) {
      return
    }

    entry.peers.add(peer)

    const count = entry.peers.size
    if (count === entry.needed) {
      this.#pending.delete(id)
    }

    this.#ports.emit({ kind: 'confirmed', id, count })
  }

  /** Asks each neighbour about the messages that it has not confirmed, once per `wantMs`. */
  wake(nowMs: number): void {
    if (nowMs < this.#wakeAtMs) {
      return
    }

    this.#wakeAtMs = this.#pending.size === 0 ? NEVER : nowMs + this.#ports.settings.wantMs

    for (const [to, { peer }] of this.#ports.neighbours) {
      const ids = [...this.#pending].filter(([, { peers }]) => !peers.has(peer)).map(([id]) => id)
      for (const frame of idFrames('confirm', ids)) {
        this.#ports.emit({ kind: 'send', to, frames: [frame] })
      }
    }
  }
}
