// Behind a NAT, a machine does not know the IP address at which others see it. This asks the edge,
// so that a Node peer can advertise that address in its offers and in the DHT.

import { setTimeout as sleep } from 'node:timers/promises'
import { type FeatureHost, nowMs } from '../core/index.ts'
import { mayDial } from './local-addresses.ts'

const ADDRESS_CACHE_MS = 60_000
/** How long a connection attempt waits for the edge to report our address. */
const ADDRESS_TIMEOUT_MS = 2_000

export class PublicIp {
  readonly #featureHost: FeatureHost
  #request: Promise<void> = Promise.resolve()
  #validUntilMs = 0
  #address: string | undefined

  constructor(featureHost: FeatureHost) {
    this.#featureHost = featureHost
  }

  /** The address that the edge last reported. */
  get current(): string | undefined {
    return this.#address
  }

  /** Requests our address from the edge, unless the cached one is still fresh. Never rejects. */
  async refresh(): Promise<void> {
    if (nowMs() >= this.#validUntilMs) {
      this.#validUntilMs = nowMs() + ADDRESS_CACHE_MS

      const fetched = this.#fetch().catch(
        this.#featureHost.report.failure('requesting our public address'),
      )
      const timedOut = sleep(ADDRESS_TIMEOUT_MS, undefined, { ref: false })
      this.#request = Promise.race([fetched, timedOut])
    }

    await this.#request
  }

  async #fetch(): Promise<void> {
    const response = await this.#featureHost.edge.fetch('v1/address', {
      isBackground: true,
      signal: this.#featureHost.signal,
    })
    const { address } = await response.json()

    // An address that no peer may dial is not worth advertising. The port is arbitrary.
    if (typeof address === 'string' && mayDial({ host: address, port: 443 })) {
      this.#address = address
    }
  }
}
