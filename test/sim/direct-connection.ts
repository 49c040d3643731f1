// A direct connection between two clients, which the scenario creates without negotiation. It
// delivers individual packets, so links see more loss and reordering than they would on a data
// channel.

import type { Client } from './client-host.ts'
import { LinkHost } from './link-host.ts'
import type { Network } from './network.ts'

export class DirectConnection {
  readonly #network: Network
  readonly #ends: readonly [LinkHost, LinkHost]
  #isDelivering = true
  #isClosed = false

  private constructor(network: Network, a: Client, b: Client, ends: readonly [LinkHost, LinkHost]) {
    this.#network = network
    this.#ends = ends

    const [linkOfA, linkOfB] = ends
    for (const client of [a, b]) {
      client.whenGone.push(() => this.closes())
    }

    linkOfA.directUp((frame) => this.#transmit(a.name, b.name, linkOfB, frame))
    linkOfB.directUp((frame) => this.#transmit(b.name, a.name, linkOfA, frame))
  }

  /** Returns undefined if either client does not know the other. */
  static between(network: Network, a: Client, b: Client): DirectConnection | undefined {
    const [linkOfA, linkOfB] = [a.links.get(b.id), b.links.get(a.id)]
    if (!(linkOfA instanceof LinkHost) || !(linkOfB instanceof LinkHost)) {
      return undefined
    }

    return new DirectConnection(network, a, b, [linkOfA, linkOfB])
  }

  /** Stops delivering data, while both ends still believe that the connection is open. */
  goesSilent(): void {
    this.#isDelivering = false
  }

  resumes(): void {
    this.#isDelivering = true
  }

  closes(): void {
    if (this.#isClosed) {
      return
    }

    this.#isClosed = true

    for (const end of this.#ends) {
      end.directDown()
    }
  }

  #transmit(from: string, to: string, receiver: LinkHost, frame: Uint8Array): void {
    const bytes = frame.slice()
    this.#network.packet(from, to, () => {
      if (this.#isDelivering && !this.#isClosed) {
        receiver.receive('direct', bytes.slice())
      }
    })
  }
}
