// Asks all features whether a peer may connect to an object, and tells them what it does there.

import { EdgeObject } from './edge-object.ts'
import type { ConnectedObject, PeerAdmission, Refusal } from './feature.ts'

export class Admissions implements PeerAdmission {
  readonly #all: readonly PeerAdmission[]

  constructor(object: ConnectedObject) {
    this.#all = EdgeObject.features.flatMap((feature) => feature.admit?.(object) ?? [])
  }

  admit(peer: Uint8Array): Refusal | undefined | Promise<Refusal | undefined> {
    const answers = this.#all.map((each) => each.admit(peer))
    const isRefusal = (answer: (typeof answers)[number]) => answer !== undefined
    if (!answers.some((answer) => answer instanceof Promise)) return answers.find(isRefusal)
    return Promise.all(answers).then((known) => known.find(isRefusal))
  }

  peerActive(peer: Uint8Array): void {
    for (const each of this.#all) each.peerActive(peer)
  }

  dropped(peer: Uint8Array, reason: string): void {
    for (const each of this.#all) each.dropped(peer, reason)
  }
}
