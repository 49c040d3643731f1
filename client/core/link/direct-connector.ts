// Starts the direct (WebRTC) connection of one link. Most links in a large room never need one, so
// the `Negotiation` that does the work is created, and its code loaded, only on first use.

import { OFFER_WAIT_MS } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { ConnectableLink, DirectConnections } from '../webrtc/direct-connections.ts'
import type { Negotiation } from '../webrtc/negotiation.ts'

export interface DirectConnectorOptions {
  /** Loads the code for direct connections. Resolves to undefined if that fails. */
  loadDirect(): Promise<DirectConnections | undefined>
  /** True on exactly one side of the link. It settles who gives way if both sides make an offer. */
  readonly winsTies: boolean
}

interface ClosableLink extends ConnectableLink {
  readonly isClosed: boolean
}

export class DirectConnector {
  /** Undefined until either side wants a direct connection, and its code has loaded. */
  negotiation: Negotiation | undefined
  readonly #link: ClosableLink
  readonly #options: DirectConnectorOptions
  #loading: Promise<void> | undefined
  #offerAlarm: Alarm | undefined
  #earliestOfferAtMs = 0

  constructor(link: ClosableLink, options: DirectConnectorOptions) {
    this.#link = link
    this.#options = options
  }

  /** Offers a connection to the peer, unless one exists or has already been attempted. */
  connect(): void {
    const hasStarted = this.negotiation?.isIdle === false
    if (hasStarted) {
      return
    }

    this.#offerAlarm ??= setAlarm(Math.max(nowMs(), this.#earliestOfferAtMs), () => {
      this.#offerAlarm = undefined
      this.#withNegotiation((negotiation) => negotiation.dispatch({ kind: 'connect' }))
    })
  }

  /** The peer is about to make an offer, so we delay our own to avoid a collision. */
  expectOffer(): void {
    this.#earliestOfferAtMs = nowMs() + OFFER_WAIT_MS
  }

  /** Receives one of the peer's messages that negotiate the connection, such as an offer. */
  receiveSignal(payload: Uint8Array): void {
    this.#withNegotiation((negotiation) => negotiation.receiveSignal(payload))
  }

  close(): void {
    this.#offerAlarm?.cancel()
    this.negotiation?.close()
  }

  /** Runs `use` with the negotiation, loading its code first if necessary. Calls stay in order. */
  #withNegotiation(use: (negotiation: Negotiation) => void): void {
    if (this.negotiation !== undefined) {
      return use(this.negotiation)
    }

    this.#loading ??= this.#load()
    void this.#loading.then(() => {
      if (this.negotiation !== undefined) {
        use(this.negotiation)
      }
    })
  }

  async #load(): Promise<void> {
    const direct = await this.#options.loadDirect()
    this.#loading = undefined // After a failed download, the next call tries again.

    if (!this.#link.isClosed) {
      this.negotiation = direct?.negotiate(this.#link, this.#options.winsTies)
    }
  }
}
