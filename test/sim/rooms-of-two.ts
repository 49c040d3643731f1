// Two peers that share several rooms. Rooms can report joins late, drop messages, or give wrong
// addresses. Only links and key exchange are simulated, without the room machine, so these rooms
// can misbehave more than real ones.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../protocol/core/identity/keys.ts'
import type { Lane } from '../../protocol/core/wire/frames.ts'
import { EncryptedConnection } from './encrypted-connection.ts'
import { EncryptedLink, type RelayRoute } from './encrypted-link.ts'
import type { Network } from './network.ts'
import type { Random } from './random.ts'
import type { World } from './simulator.ts'

/** The address and session of a peer in a room. */
interface Membership {
  readonly address: number
  readonly session: Uint8Array
}

export class Room {
  readonly name: string
  /** The actual address and session of each peer in the room, by name. */
  readonly members = new Map<string, Membership>()
  /** The addresses and sessions that each peer last learned from the room, by name. */
  readonly known = new Map<string, ReadonlyMap<string, Membership>>()
  /** True if the room relays no messages. */
  silent = false
  /** True if the room gives each peer a wrong address for the other. */
  lies = false

  constructor(name: string) {
    this.name = name
  }
}

export interface SentMessage {
  readonly by: Person
  readonly lane: Lane
  readonly text: string
  outcome: string | undefined
  deliveries: number
}

export class Person {
  readonly name: string
  readonly identity: Signer
  generation = 0
  session = new Uint8Array(16)
  link!: EncryptedLink
  epoch = 0

  constructor(name: string, identity: Signer) {
    this.name = name
    this.identity = identity
  }
}

export class RoomsOfTwo {
  readonly world: World
  readonly network: Network
  readonly random: Random
  readonly rooms: readonly Room[]
  readonly people: readonly [Person, Person]
  readonly messages: SentMessage[] = []
  readonly failures: unknown[] = []
  readonly #suite: Suite
  /** The last send id that was delivered on each lane. */
  readonly #lastSendIds = new Map<string, number>()
  readonly #abandoned = new WeakSet<SentMessage>()
  connection: EncryptedConnection | undefined
  #nextAddress = 1

  constructor(world: World, network: Network, suite: Suite, identities: readonly [Signer, Signer]) {
    this.world = world
    this.network = network
    this.random = world.random('scenario')
    this.#suite = suite
    this.rooms = ['hall', 'garden', 'cellar'].map((name) => new Room(name))
    this.people = [new Person('anna', identities[0]), new Person('bert', identities[1])]

    for (const person of this.people) {
      person.session = world.random(person.name).bytes(16)
    }

    for (const person of this.people) {
      this.#replaceLink(person)
    }
  }

  other(person: Person): Person {
    return this.people[0] === person ? this.people[1] : this.people[0]
  }

  /**
   * Reloads a peer's page, which starts a new session. Both peers replace their link to the other.
   */
  reloads(person: Person): void {
    person.generation++
    person.session = this.world.random(`${person.name} ${person.generation}`).bytes(16)

    for (const peer of this.people) {
      this.#replaceLink(peer)
    }

    for (const room of this.rooms) {
      if (room.members.has(person.name)) {
        this.enters(person, room)
      }
    }
  }

  #replaceLink(person: Person): void {
    person.link?.stop()
    const { identity } = person
    const peer = this.other(person)
    const link: EncryptedLink = new EncryptedLink(
      {
        world: this.world,
        name: `${person.name} ${person.generation}`,
        keys: {
          suite: this.#suite,
          identity,
          peer: peer.identity.id,
          winsTies: person === this.people[0],
          admits: () => true,
          onFailure: (error) => {
            throw error
          },
        },
      },
      {
        newEpoch: () => {
          person.epoch = Math.max(person.epoch + 1, Math.floor(this.world.nowMs / 1_000))
          return person.epoch
        },
        relayRoutes: () => this.#findRoutes(person),
        relay: (bytes, room) => this.#relay(person, room, bytes.slice()),
        delivered: (lane, data) => {
          if (person.link === link) {
            this.#delivered(person, lane, data)
          }
        },
        settled: (sendId, outcome) => this.#settled(sendId, outcome),
        failed: (error) => {
          this.failures.push(error)
        },
      },
    )

    person.link = link
  }

  /**
   * Adds the peer to the room at a new address. Each of the two peers learns of the join after a
   * separate delay.
   */
  enters(person: Person, room: Room): void {
    room.members.set(person.name, { address: this.#nextAddress++, session: person.session })
    this.notifies(room)
  }

  leaves(person: Person, room: Room): void {
    room.members.delete(person.name)
    this.notifies(room)
  }

  /** Notifies each peer of the current addresses, with a separate delay for each peer. */
  notifies(room: Room): void {
    for (const person of this.people) {
      const { generation } = person
      const delayMs = this.network.delayMs(room.name, person.name) + this.random.below(300)

      this.world.after(delayMs, () => {
        if (person.generation === generation) {
          room.known.set(person.name, new Map(room.members))
          person.link.reachChanged()
        }
      })
    }
  }

  connects(swapped: boolean): void {
    const [a, b] = this.people
    if (this.connection?.over === false) {
      return
    }

    this.connection = EncryptedConnection.of(this.network, a, b, swapped)
  }

  sends(by: Person, lane: Lane, bytes: number): void {
    const sendId = this.messages.length
    const text = `${sendId} ${'.'.repeat(bytes)}`
    this.messages.push({ by, lane, text, outcome: undefined, deliveries: 0 })
    by.link.dispatch({
      kind: 'send',
      sendId,
      lane,
      data: utf8(text),
      deadlineMs: this.world.nowMs + 600_000,
    })
  }

  /** Messages that have no outcome yet, excluding those of ended sessions. */
  get unsettled(): readonly SentMessage[] {
    return this.messages.filter(
      (message) => message.outcome === undefined && !this.#abandoned.has(message),
    )
  }

  abandonMessagesOf(person: Person): void {
    for (const message of this.messages) {
      if (message.by === person && message.outcome === undefined) {
        this.#abandoned.add(message)
      }
    }
  }

  #settled(sendId: number, outcome: string): void {
    const message = this.messages[sendId]
    if (message === undefined || message.outcome !== undefined) {
      throw new Error(`message ${sendId} settled twice`)
    }

    if (outcome === 'acknowledged' && message.deliveries === 0) {
      throw new Error(`message ${sendId} was acknowledged but never delivered`)
    }

    message.outcome = outcome
  }

  #delivered(to: Person, lane: Lane, data: Uint8Array): void {
    const text = new TextDecoder().decode(data)
    const sendId = Number.parseInt(text, 10)
    const message = this.messages[sendId]
    if (message?.text !== text || message.lane !== lane || message.by === to) {
      throw new Error(`${to.name} received a message that was never sent: ${text.slice(0, 40)}`)
    }

    // Send ids are sequential, so they must increase on each lane for as long as both sessions
    // last.
    const key = `${to.name} ${to.generation} ${message.lane}`
    const before = this.#lastSendIds.get(key) ?? -1
    if (sendId <= before) {
      throw new Error(`${to.name} received ${sendId} after ${before}`)
    }

    this.#lastSendIds.set(key, sendId)
    message.deliveries++
  }

  #findRoutes(person: Person): readonly RelayRoute[] {
    const peer = this.other(person)
    return this.rooms.flatMap((room): RelayRoute[] => {
      const known = room.known.get(person.name)
      const ours = known?.get(person.name)
      const theirs = known?.get(peer.name)
      if (ours === undefined || theirs === undefined) {
        return []
      }

      // The room may still list an earlier session of either peer.
      if (ours.session !== person.session || theirs.session !== peer.session) {
        return []
      }

      const address = theirs.address + (room.lies ? 10_000 : 0)
      return [{ room: room.name, ours, theirs: { ...theirs, address } }]
    })
  }

  /**
   * Relays a message as a real room does, which requires that the sender is in the room and the
   * recipient's address is still valid.
   */
  #relay(from: Person, name: string, bytes: Uint8Array): void {
    const room = this.rooms.find((candidate) => candidate.name === name) as Room
    const to = this.other(from)
    const address = room.known.get(from.name)?.get(to.name)?.address
    const { generation } = from

    this.network.packet(from.name, to.name, () => {
      const isSenderInRoom =
        from.generation === generation && room.members.get(from.name)?.session === from.session
      const isAddressValid = room.members.get(to.name)?.address === address

      if (isSenderInRoom && isAddressValid && !room.silent) {
        to.link.receive('relay', bytes.slice(), name)
      }
    })
  }
}
