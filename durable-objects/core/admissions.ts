// Combines the admission checks of all enabled features, such as the blacklist, into one.

import { EdgeObject } from './edge-object.ts'
import type { ConnectedObject, PeerAdmission, Refusal } from './feature.ts'

export class Admissions implements PeerAdmission {
  readonly #all: readonly PeerAdmission[]

  constructor(object: ConnectedObject) {
    this.#all = EdgeObject.features.flatMap((feature) => feature.admit?.(object) ?? [])
  }

  /** Returns the first refusal. The result is a promise only if one of the answers is. */
  admit(peer: Uint8Array): Refusal | undefined | Promise<Refusal | undefined> {
    const answers = this.#all.map((admission) => admission.admit(peer))
    const isRefusal = (answer: (typeof answers)[number]) => answer !== undefined

    if (!answers.some((answer) => answer instanceof Promise)) {
      return answers.find(isRefusal)
    }

    return Promise.all(answers).then((known) => known.find(isRefusal))
  }

  onPeerActive(peer: Uint8Array): void {
    for (const admission of this.#all) {
      admission.onPeerActive(peer)
    }
  }

  onDropped(peer: Uint8Array, reason: string): void {
    for (const admission of this.#all) {
      admission.onDropped(peer, reason)
    }
  }
}
