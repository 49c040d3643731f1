// A direct connection between two clients, which the scenario creates without negotiation. It
// delivers individual packets, so links see more loss and reordering than they would on a data
// channel.

import type { Client } from './client-host.ts'
import { LinkHost } from './link-host.ts'
import type { Network } from './network.ts'

export class DirectConnection {
  readonly #network: Network
  readonly #ends: readonly [LinkHost, LinkHost]
  #passes = true
  #over = false

  private constructor(network: Network, a: Client, b: Client, ends: readonly [LinkHost, LinkHost]) {
    this.#network = network
    this.#ends = ends

    const [atA, atB] = ends
    for (const client of [a, b]) {
      client.whenGone.push(() => this.closes())
    }

    atA.directUp((frame) => this.#carries(a.name, b.name, atB, frame))
    atB.directUp((frame) => this.#carries(b.name, a.name, atA, frame))
  }

  /** Returns undefined if either client does not know the other. */
  static between(network: Network, a: Client, b: Client): DirectConnection | undefined {
    const [atA, atB] = [a.links.get(b.id), b.links.get(a.id)]
    if (!(atA instanceof LinkHost) || !(atB instanceof LinkHost)) {
      return undefined
    }

    return new DirectConnection(network, a, b, [atA, atB])
  }

  /** Stops delivering data, while both ends still believe that the connection is open. */
  goesSilent(): void {
    this.#passes = false
  }

  resumes(): void {
    this.#passes = true
  }

  closes(): void {
    if (this.#over) {
      return
    }

    this.#over = true

    for (const end of this.#ends) {
      end.directDown()
    }
  }

  #carries(from: string, to: string, receiver: LinkHost, frame: Uint8Array): void {
    const bytes = frame.slice()
    this.#network.packet(from, to, () => {
      if (this.#passes && !this.#over) {
        receiver.receive('webrtc', bytes.slice())
      }
    })
  }
}
