// Plugs the measurements of a client's network and of its links' paths into the core. Without them,
// a link tries every direct connection, and uses any that works.

import type { NatType } from '../../../protocol/core/webrtc/paths/nat.ts'
import type { FeatureHost } from '../../core/index.ts'
import type { NegotiationObserver, ObservedNegotiation } from '../../core/internals.ts'
import { type AttemptReporter, createAttemptReporter } from './attempt-reports.ts'
import { LocalNetwork } from './local-network.ts'
import { ProfileExchange } from './profile-exchange.ts'

export class Probes {
  /** True while the settings ask for error correction. */
  repeatsDatagrams = false

  readonly #host: FeatureHost
  readonly #reportAttempt: AttemptReporter
  /** Undefined until a link wants a direct connection. */
  #network: LocalNetwork | undefined

  constructor(host: FeatureHost) {
    this.#host = host
    this.#reportAttempt = createAttemptReporter(host)
  }

  get nat(): NatType | undefined {
    return this.#network?.lastKnownNat
  }

  observe(negotiation: ObservedNegotiation): NegotiationObserver {
    this.#network ??= new LocalNetwork(this.#host, negotiation.shared)

    return new ProfileExchange(negotiation, {
      network: this.#network,
      reportAttempt: this.#reportAttempt,
      repeatsDatagrams: () => this.repeatsDatagrams,
    })
  }

  networkChanged(): void {
    this.#network?.forget()
  }
}
