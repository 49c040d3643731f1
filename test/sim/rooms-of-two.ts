// Two peers that share several rooms. Rooms can report joins late, drop messages, or give wrong addresses. Only links and key exchange are
// simulated, without the room machine, so these rooms can misbehave more than real ones.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'
import type { Identity } from '../../protocol/core/identity/keys.ts'
import type { Lane } from '../../protocol/core/wire/frames.ts'
import { KeyedLine } from './encrypted-line.ts'
import { KeyedLink, type Seen } from './encrypted-link.ts'
import type { Network } from './network.ts'
import type { Random } from './random.ts'
import type { World } from './simulator.ts'

/** The address and session of a peer in a room. */
interface Place {
  readonly address: number
  readonly session: Uint8Array
}

export class Room {
  readonly name: string
  /** The actual address and session of each peer in the room, by name. */
  readonly truth = new Map<string, Place>()
  /** The addresses and sessions that each peer last learned from the room, by name. */
  readonly told = new Map<string, ReadonlyMap<string, Place>>()
  /** True if the room relays no messages. */
  silent = false
  /** True if the room gives each peer a wrong address for the other. */
  lies = false

  constructor(name: string) {
    this.name = name
  }
}

export interface Word {
  readonly by: Person
  readonly lane: Lane
  readonly text: string
  outcome: string | undefined
  deliveries: number
}

export class Person {
  readonly name: string
  readonly identity: Identity
  life = 0
  session = new Uint8Array(16)
  link!: KeyedLink
  epoch = 0

  constructor(name: string, identity: Identity) {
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
  readonly words: Word[] = []
  readonly failures: unknown[] = []
  readonly #suite: Suite
  readonly #order = new Map<string, number>()
  line: KeyedLine | undefined
  #addresses = 1

  constructor(world: World, network: Network, suite: Suite, identities: readonly [Identity, Identity]) {
    this.world = world
    this.network = network
    this.random = world.random('scenario')
    this.#suite = suite
    this.rooms = ['hall', 'garden', 'cellar'].map((name) => new Room(name))
    this.people = [new Person('anna', identities[0]), new Person('bert', identities[1])]
    for (const each of this.people) each.session = world.random(each.name).bytes(16)
    for (const each of this.people) this.#links(each)
  }

  other(person: Person): Person {
    return this.people[0] === person ? this.people[1] : this.people[0]
  }

  /** Reloads a peer's page, which starts a new session. Both peers get a new link. */
  begins(person: Person): void {
    person.life++
    person.session = this.world.random(`${person.name} ${person.life}`).bytes(16)
    for (const each of this.people) this.#links(each)
    for (const room of this.rooms) if (room.truth.has(person.name)) this.enters(person, room)
  }

  #links(person: Person): void {
    person.link?.stop()
    const { identity } = person
    const peer = this.other(person)
    const link: KeyedLink = new KeyedLink(
      {
        world: this.world,
        name: `${person.name} ${person.life}`,
        keys: {
          suite: this.#suite,
          identity,
          peer: peer.identity.id,
          wins: person === this.people[0],
          admits: () => true,
        },
      },
      {
        newEpoch: () => {
          person.epoch = Math.max(person.epoch + 1, Math.floor(this.world.nowMs / 1_000))
          return person.epoch
        },
        see: () => this.#seen(person),
        relay: (bytes, room) => this.#carries(person, room, bytes.slice()),
        delivered: (lane, data) => person.link === link && this.#delivered(person, lane, data),
        settled: (token, outcome) => this.#settled(token, outcome),
        failed: (error) => void this.failures.push(error),
      },
    )
    person.link = link
  }

  /** The peer joins at a new address. Each peer learns of it after its own delay. */
  enters(person: Person, room: Room): void {
    room.truth.set(person.name, { address: this.#addresses++, session: person.session })
    this.tells(room)
  }

  leaves(person: Person, room: Room): void {
    room.truth.delete(person.name)
    this.tells(room)
  }

  /** Notifies each peer of the current addresses, with a separate delay for each peer. */
  tells(room: Room): void {
    for (const person of this.people) {
      const { life } = person
      this.world.after(this.network.delayMs(room.name, person.name) + this.random.below(300), () => {
        if (person.life !== life) return
        room.told.set(person.name, new Map(room.truth))
        person.link.reachChanged()
      })
    }
  }

  connects(swapped: boolean): void {
    const [a, b] = this.people
    if (this.line?.over === false) return
    this.line = KeyedLine.of(this.network, a, b, swapped)
  }

  says(by: Person, lane: Lane, bytes: number): void {
    const token = this.words.length
    const text = `${token} ${'.'.repeat(bytes)}`
    this.words.push({ by, lane, text, outcome: undefined, deliveries: 0 })
    by.link.give({ kind: 'send', token, lane, data: utf8(text), deadlineMs: this.world.nowMs + 600_000 })
  }

  /** Messages that have no outcome yet, excluding those of ended sessions. */
  get unsettled(): readonly Word[] {
    return this.words.filter((word) => word.outcome === undefined && this.#lifeOf.get(word) !== 'over')
  }

  readonly #lifeOf = new WeakMap<Word, 'over'>()

  forgetsWordsOf(person: Person): void {
    for (const word of this.words)
      if (word.by === person && word.outcome === undefined) this.#lifeOf.set(word, 'over')
  }

  #settled(token: number, outcome: string): void {
    const word = this.words[token]
    if (word === undefined || word.outcome !== undefined) throw new Error(`${token} settled twice`)
    if (outcome === 'acknowledged' && word.deliveries === 0) throw new Error(`${token} acknowledged unheard`)
    word.outcome = outcome
  }

  #delivered(to: Person, lane: Lane, data: Uint8Array): void {
    const text = new TextDecoder().decode(data)
    const token = Number.parseInt(text, 10)
    const word = this.words[token]
    if (word?.text !== text || word.lane !== lane || word.by === to)
      throw new Error(`${to.name} received a message that was never sent: ${text.slice(0, 40)}`)
    // Tokens are sequential, so they must increase on each lane for as long as both sessions last.
    const key = `${to.name} ${to.life} ${word.lane}`
    const before = this.#order.get(key) ?? -1
    if (token <= before) throw new Error(`${to.name} heard ${token} after ${before}`)
    this.#order.set(key, token)
    word.deliveries++
  }

  #seen(person: Person): readonly Seen[] {
    const them = this.other(person)
    return this.rooms.flatMap((room): Seen[] => {
      const told = room.told.get(person.name)
      const [ours, theirs] = [told?.get(person.name), told?.get(them.name)]
      if (ours === undefined || theirs === undefined) return []
      // The room still has an earlier session of this peer.
      if (ours.session !== person.session) return []
      if (theirs.session !== them.session) return [] // The room still has an earlier session of the other peer.
      const address = theirs.address + (room.lies ? 10_000 : 0)
      return [{ room: room.name, ours, theirs: { ...theirs, address } }]
    })
  }

  /** Relays as a room does: only if the sender is in the room, and the recipient still has this address. */
  #carries(from: Person, name: string, bytes: Uint8Array): void {
    const room = this.rooms.find((each) => each.name === name) as Room
    const to = this.other(from)
    const named = room.told.get(from.name)?.get(to.name)?.address
    const { life } = from
    this.network.packet(from.name, to.name, () => {
      if (room.silent || from.life !== life || room.truth.get(to.name)?.address !== named) return
      if (room.truth.get(from.name)?.session !== from.session) return
      to.link.heard('relay', bytes.slice(), name)
    })
  }
}
