// Combines the `PeerGuard` of each enabled feature that can ban peers, such as the blacklist.

import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { EdgeObject } from './edge-object.ts'
import type { BanRecipient, ConnectedPeer, PeerGuard, Refusal, SocketHost } from './feature.ts'

export class PeerGuards implements PeerGuard {
  readonly #all: readonly PeerGuard[]

  constructor(host: SocketHost, recipient?: BanRecipient) {
    this.#all = EdgeObject.features.flatMap(
      (feature) => feature.createPeerGuard?.(host, recipient) ?? [],
    )
  }

  get checkAtMs(): number {
    return Math.min(...this.#all.map(({ checkAtMs }) => checkAtMs))
  }

  async refresh(): Promise<boolean> {
    const outcomes = await Promise.all(this.#all.map((guard) => guard.refresh()))
    return outcomes.every(Boolean)
  }

  onConnected(peer: ConnectedPeer): void {
    for (const guard of this.#all) {
      guard.onConnected(peer)
    }
  }

  /** Returns the first refusal. The result is a promise only if one of the answers is. */
  checkPeer(peer: Uint8Array): Refusal | undefined | Promise<Refusal | undefined> {
    const answers = this.#all.map((guard) => guard.checkPeer(peer))
    const isRefusal = (answer: (typeof answers)[number]) => answer !== undefined

    if (!answers.some((answer) => answer instanceof Promise)) {
      return answers.find(isRefusal)
    }

    return Promise.all(answers).then((known) => known.find(isRefusal))
  }

  onPeerActive(peer: Uint8Array): void {
    for (const guard of this.#all) {
      guard.onPeerActive(peer)
    }
  }

  onDropped(peer: Uint8Array, reason: string, payer: Payer): void {
    for (const guard of this.#all) {
      guard.onDropped(peer, reason, payer)
    }
  }
}
