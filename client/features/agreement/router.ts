// Passes a client's incoming messages and link changes to all agreements that it has open.

import {
  type Endpoint,
  type FeatureHost,
  getLinks,
  oncePer,
  oncePerMicrotask,
} from '../../host/index.ts'

interface RoutedAgreement {
  /** Gets the messages for all agreements, and ignores those that are not its own. */
  receiveFromPeer(from: Endpoint, bytes: Uint8Array): void
  updateState(): void
}

class AgreementRouter {
  readonly #agreements = new Set<RoutedAgreement>()

  constructor(host: FeatureHost) {
    host.peers.onMessage((from, bytes) => {
      for (const agreement of [...this.#agreements]) {
        agreement.receiveFromPeer(from, bytes)
      }
    })

    const updateStates = () => {
      for (const agreement of [...this.#agreements]) {
        agreement.updateState()
      }
    }
    getLinks(host).onChange(oncePerMicrotask(updateStates))
  }

  /** Routes to the agreement until `closed` aborts. */
  add(agreement: RoutedAgreement, closed: AbortSignal): void {
    this.#agreements.add(agreement)
    closed.addEventListener('abort', () => this.#agreements.delete(agreement))
  }
}

export const getRouter = oncePer((host: FeatureHost) => new AgreementRouter(host))
