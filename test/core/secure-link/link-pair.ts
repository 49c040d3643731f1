// Two ends of a link with real cryptography, connected by a relay that the test controls. The relay
// sees each message and can drop, change or duplicate it. Time advances only when the test advances
// it.

import { expect } from 'vitest'
import { bothEnds, type Path } from '../../../client/core/base/path.ts'
import { SecureLink } from '../../../client/core/link/secure-link.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import type { PathName } from '../../../protocol/core/base/traffic.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'
import type { PathChannel } from '../../../protocol/core/link/machine.ts'
import type { Binding } from '../../../protocol/core/session/handshake/channel-binding.ts'
import type { MessageType } from '../../../protocol/core/session/handshake/header.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import { readHandshakeType } from '../../../protocol/core/session/handshake/layout.ts'
import type { Role } from '../../../protocol/core/session/handshake/session.ts'
import { simulatedTime } from '../../sim/simulated-time.ts'
import { World } from '../../sim/simulator.ts'

export type Kind = MessageType | 'record'

export interface Packet {
  readonly from: Party
  readonly to: Party
  readonly path: PathName
  readonly channel: PathChannel
  readonly kind: Kind
  readonly bytes: Uint8Array
}

/** Returns the messages to deliver in place of the given one. */
export type Interceptor = (carried: Packet) => readonly Packet[]

export class Party {
  readonly name: string
  readonly identity: Signer
  admits: () => boolean = () => true
  link!: SecureLink
  readonly paths = new Map<PathName, Path>()
  received: string[] = []
  drops: string[] = []
  up = new Set<PathName>()
  /** How many times a path has closed, and how many times the link has abandoned a path. */
  downs = 0
  givenUp = 0

  constructor(name: string, identity: Signer) {
    this.name = name
    this.identity = identity
  }

  send(path: PathName, channel: PathChannel, ...texts: readonly string[]): void {
    for (const text of texts) {
      this.link.transmit(path, channel, [utf8(text)])
    }
  }
}

/** The addresses and sessions as an honest room reports them. */
export const HONEST = { addresses: [11, 22], lives: [1, 2] } as const

export interface RoomReport {
  readonly addresses: readonly [number, number]
  readonly lives: readonly [number, number]
}

export class LinkPair {
  readonly #world = new World('link pair')
  readonly suite: Suite
  readonly a: Party
  readonly b: Party
  readonly carried: Packet[] = []
  interceptor: Interceptor = (carried) => [carried]
  /**
   * The handshake message that party `a` sent with its join, if the room reports having delivered
   * it to party `b`.
   */
  hello: Hello | undefined
  #queue: Packet[] = []

  private constructor(suite: Suite, a: Signer, b: Signer) {
    this.suite = suite
    this.a = new Party('a', a)
    this.b = new Party('b', b)
    this.reloads(this.a)
    this.reloads(this.b)
  }

  static async of(suite: Suite): Promise<LinkPair> {
    const [a, b] = [await identityOf(suite, 1), await identityOf(suite, 2)]
    return new LinkPair(suite, a, b)
  }

  other(party: Party): Party {
    return party === this.a ? this.b : this.a
  }

  /**
   * Replaces the party's link, as a page reload would. Passing a different `identity` turns the
   * party into an impostor.
   */
  reloads(party: Party, identity = party.identity): void {
    party.link?.close()
    party.paths.clear()
    party.up.clear()

    const peer = this.other(party)
    const { suite } = this
    party.link = new SecureLink(
      {
        suite,
        identity,
        peer: peer.identity.id,
        winsTies: party === this.a,
        admits: () => party.admits(),
        onFailure: (error) => {
          throw error
        },
        time: simulatedTime(this.#world, party.name, (error) => {
          throw error
        }),
      },
      {
        frame: (path, bytes) => party.received.push(`${path} ${new TextDecoder().decode(bytes)}`),
        pathUp: (path) => void party.up.add(path),
        overdue: () => {},
        pathDown: (path) => {
          party.up.delete(path)
          party.downs++
        },
        dropped: (reason) => void party.drops.push(reason),
      },
    )
  }

  /**
   * Opens a relay path for both parties. `toA` and `toB` are the addresses and sessions that the
   * room reports to each party. By default the room reports them truthfully.
   */
  room(toA: RoomReport = HONEST, toB: RoomReport = HONEST): void {
    this.#relay(this.a, toA, 0)
    this.#relay(this.b, toB, 1)
  }

  #relay(party: Party, { addresses, lives }: RoomReport, us: 0 | 1): void {
    this.#down(party, 'relay')
    const place = (who: 0 | 1) => ({
      address: addresses[who],
      session: new Uint8Array(16).fill(lives[who]),
    })
    const them = us === 0 ? 1 : 0
    const ends = (role: Role) => bothEnds(role, place(us), place(them))
    this.#up(party, 'relay', (role) => ({ kind: 'relay', network: 'n', room: 'r', ...ends(role) }))
  }

  #up(party: Party, via: PathName, binding: (role: Role) => Binding): void {
    const path: Path = {
      via,
      binding,
      sentHello: party === this.a ? this.hello : undefined,
      send: (channel, bytes) => {
        if (party.paths.get(via) === path) {
          this.#carry(party, via, channel, bytes)
        }
      },
      giveUp: () => {
        party.givenUp++
        for (const each of [this.a, this.b]) {
          this.#down(each, via)
        }
      },
    }

    party.paths.set(via, path)
    party.link.addPath(path)
  }

  /** Opens a direct connection. If `swapped`, a man in the middle intercepts it. */
  connects(swapped = false): void {
    const [ofA, ofB, foreign] = [3, 4, 5].map((byte) => new Uint8Array(32).fill(byte)) as [
      Uint8Array,
      Uint8Array,
      Uint8Array,
    ]

    const up = (party: Party, ours: Uint8Array, theirs: Uint8Array) =>
      this.#up(party, 'direct', (role) => ({ kind: 'dtls', ...bothEnds(role, ours, theirs) }))
    up(this.a, ofA, swapped ? foreign : ofB)
    up(this.b, ofB, swapped ? foreign : ofA)
  }

  #down(party: Party, via: PathName): void {
    const path = party.paths.get(via)
    party.paths.delete(via)

    if (path !== undefined) {
      party.link.removePath(path)
    }
  }

  #carry(from: Party, path: PathName, channel: PathChannel, bytes: Uint8Array): void {
    const kind = bytes[0] === 0x57 ? (readHandshakeType(bytes) ?? 'record') : 'record'
    this.#queue.push({ from, to: this.other(from), path, channel, kind, bytes: bytes.slice() })
  }

  arrives({ to, path: via, channel, bytes }: Packet): void {
    const path = to.paths.get(via)
    if (path !== undefined) {
      to.link.receive(path, channel, bytes.slice())
    }
  }

  /** Waits until no message is in transit and no computation runs. */
  async settles(): Promise<void> {
    for (let idle = 0; idle < 3; idle++) {
      await new Promise((resolve) => setImmediate(resolve))
      const queue = this.#queue
      this.#queue = []

      for (const carried of queue) {
        idle = -1
        this.carried.push(carried)

        for (const instead of this.interceptor(carried)) {
          this.arrives(instead)
        }
      }
    }
  }

  async after(ms: number): Promise<void> {
    await this.settles()
    await this.#world.runsWithPromises(ms, () => this.settles())
  }

  /** Completes a handshake in an honest room, with party `a` as the initiator. */
  async meet(): Promise<void> {
    this.room()
    this.a.link.requestKeys()
    await this.settles()
  }

  /**
   * Sends one message in each direction. Returns true if both arrive exactly once over the given
   * path.
   */
  async talk(path: PathName = 'relay'): Promise<boolean> {
    const word = `~${this.carried.length}`
    this.a.send(path, 'control', `${word}a`)
    this.b.send(path, 'control', `${word}b`)
    await this.settles()

    const times = (party: Party, text: string) =>
      party.received.filter((heard) => heard === `${path} ${text}`).length
    return times(this.b, `${word}a`) === 1 && times(this.a, `${word}b`) === 1
  }

  of(kind: Kind): Packet[] {
    return this.carried.filter((carried) => carried.kind === kind)
  }

  close(): void {
    this.a.link.close()
    this.b.link.close()
  }
}

export function identityOf(suite: Suite, seed: number): Promise<Signer> {
  return identityFromSeed(suite, new Uint8Array(32).fill(seed))
}

/**
 * Returns the pure JavaScript cipher suite. It does no work on other threads, so a test can tell
 * when it has finished.
 */
export function pureSuite(): Promise<Suite> {
  const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
  return chooseSuite({ subtle: undefined, random })
}

export function expectUndisturbed(...parties: readonly Party[]): void {
  for (const { name, downs, givenUp } of parties) {
    expect({ name, downs, givenUp }).toEqual({ name, downs: 0, givenUp: 0 })
  }
}
