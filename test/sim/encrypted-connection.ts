// A browser-like direct connection between two clients, created by the scenario. It has two ordered
// channels, one unordered channel and a certificate at each end. One end opens before the other.

import { bothEnds } from '../../client/core/base/path.ts'
import type { PathChannel } from '../../protocol/core/link/machine.ts'
import type { Client } from './client-host.ts'
import { type DirectEnd, EncryptedLink } from './encrypted-link.ts'
import type { Network } from './network.ts'

const RETRANSMIT_MS = 250

interface End extends DirectEnd {
  readonly name: string
  readonly link: EncryptedLink
  /** When the last message on each channel arrives at the other end. */
  readonly arrivesAtMs: Map<PathChannel, number>
}

interface NamedLink {
  readonly name: string
  readonly link: EncryptedLink
}

export class EncryptedConnection {
  readonly #network: Network
  readonly #ends: readonly [End, End]
  #isSilent = false
  #buffered: (() => void)[] = []
  over = false

  /**
   * If `swapped` is true, a man in the middle has replaced the certificates, so neither end sees
   * the other's real certificate.
   */
  private constructor(network: Network, a: NamedLink, b: NamedLink, swapped: boolean) {
    this.#network = network
    const random = network.world.random(`line ${network.world.ran}`)
    const certificateA = random.bytes(32)
    const certificateB = random.bytes(32)
    const forged = random.bytes(32)

    this.#ends = [
      this.#createEnd(a.name, a.link, certificateA, swapped ? forged : certificateB),
      this.#createEnd(b.name, b.link, certificateB, swapped ? forged : certificateA),
    ]

    for (const end of this.#ends) {
      network.world.after(random.below(200), () => {
        if (!this.over) {
          end.link.directUp(end)
        }
      })
    }
  }

  /**
   * Returns undefined if either client does not know the other, or already has a direct connection.
   */
  static between(
    network: Network,
    a: Client,
    b: Client,
    swapped = false,
  ): EncryptedConnection | undefined {
    const [linkOfA, linkOfB] = [a.links.get(b.id), b.links.get(a.id)]
    if (!(linkOfA instanceof EncryptedLink) || !(linkOfB instanceof EncryptedLink)) {
      return undefined
    }

    const connection = EncryptedConnection.of(
      network,
      { name: a.name, link: linkOfA },
      { name: b.name, link: linkOfB },
      swapped,
    )

    for (const client of [a, b]) {
      client.whenGone.push(() => connection?.closes())
    }

    return connection
  }

  static of(
    network: Network,
    a: NamedLink,
    b: NamedLink,
    swapped: boolean,
  ): EncryptedConnection | undefined {
    if (a.link.hasDirect || b.link.hasDirect) {
      return undefined
    }

    return new EncryptedConnection(network, a, b, swapped)
  }

  /** Stops delivering data, while both ends still believe that the connection is open. */
  goesSilent(): void {
    this.#isSilent = true
  }

  /** Delivers the messages that were sent on ordered channels during the silence. */
  resumes(): void {
    this.#isSilent = false
    const buffered = this.#buffered
    this.#buffered = []

    for (const arrive of buffered) {
      arrive()
    }
  }

  /** Closes the connection. Each end notices after its own delay. */
  closes(): void {
    if (this.over) {
      return
    }

    this.over = true

    const { world } = this.#network
    for (const end of this.#ends) {
      world.after(this.#network.delayMs(end.name, end.name), () => end.link.directDown(end))
    }
  }

  #createEnd(name: string, link: EncryptedLink, ours: Uint8Array, theirs: Uint8Array): End {
    const end: End = {
      name,
      link,
      via: 'direct',
      binding: (role) => ({ kind: 'dtls', ...bothEnds(role, ours, theirs) }),
      arrivesAtMs: new Map(),
      send: (channel, bytes) => this.#send(end, channel, bytes.slice()),
      giveUp: () => {
        // The end that abandons the connection closes immediately.
        link.directDown(end)
        this.closes()
      },
    }

    return end
  }

  #send(from: End, channel: PathChannel, bytes: Uint8Array): void {
    const to = this.#ends[0] === from ? this.#ends[1] : this.#ends[0]
    const network = this.#network
    const arrives = () => {
      if (!this.over) {
        to.link.receiveDirect(to, channel, bytes.slice())
      }
    }

    if (channel === 'datagram') {
      return network.packet(from.name, to.name, () => {
        if (!this.#isSilent) {
          arrives()
        }
      })
    }

    let delayMs = network.delayMs(from.name, to.name)
    while (network.lost()) {
      delayMs += RETRANSMIT_MS
    }

    const atMs = Math.max(from.arrivesAtMs.get(channel) ?? 0, network.world.nowMs + delayMs)
    from.arrivesAtMs.set(channel, atMs)

    network.world.at(atMs, () => {
      if (this.#isSilent) {
        this.#buffered.push(arrives)
      } else {
        arrives()
      }
    })
  }
}
