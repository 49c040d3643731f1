// Helpers for readable room tests: alice.joins(room), bob.vanishes(), expectGone(bob). Time
// advances only when a test advances it, and connected members keep pinging meanwhile.

import { expect } from 'vitest'
import { equalBytes, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  type FrameKind,
  type MemberState,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import {
  decode,
  encode,
  type Frame,
  type JoinFrame,
  type RosterMember,
} from '../../../protocol/core/wire/frames.ts'
import { type RoomConfig, roomConfig } from '../../../protocol/rooms/server/config.ts'
import type { RoomEffect } from '../../../protocol/rooms/server/host-interface.ts'
import { KEEP_ALIVE_MS } from '../../../protocol/rooms/server/limits.ts'
import type { Member } from '../../../protocol/rooms/server/member.ts'
import { RoomHost, type RoomSocketPort } from '../../sim/room-host.ts'
import { changesIn, describeMember, RosterView } from '../../sim/roster-view.ts'

export class Room {
  readonly host: RoomHost
  readonly effects: RoomEffect[] = []
  readonly people: Person[] = []
  nowMs = 1_700_000_000_000

  constructor(config: Partial<RoomConfig> = {}) {
    this.host = new RoomHost({ ...roomConfig({}), ...config }, (effect) =>
      this.effects.push(effect),
    )
  }

  /** Advances the time in steps of one keep-alive interval, so that no ping is skipped. */
  passes(ms: number): void {
    const untilMs = this.nowMs + ms
    while (this.nowMs < untilMs) {
      this.nowMs = Math.min(untilMs, this.nowMs + KEEP_ALIVE_MS)
      for (const person of this.people) {
        person.pings()
      }

      this.host.fireAlarmIfDue(this.nowMs)
    }
  }

  /** The object restarts: every socket breaks, and only its storage remains. */
  crashes(): void {
    this.host.crash()
    this.nowMs++

    for (const { socket } of this.people) {
      if (socket !== undefined) {
        socket.open = false
      }
    }
  }

  memberOf(person: Person): Member | undefined {
    return this.host.ofPeer(person.peer).find(({ session }) => equalBytes(session, person.session))
  }

  metadataOf(person: Person): Uint8Array | undefined {
    return this.memberOf(person)?.metadata
  }

  /**
   * Returns everyone whose socket was welcomed and is open at both ends. Every member’s roster must
   * list exactly these.
   */
  present(): Person[] {
    return this.people.filter((person) => person.isHere)
  }
}

interface TestSocket extends RoomSocketPort {
  readonly session: Uint8Array
  open: boolean
  closedWith: { readonly code: number; readonly reason: string } | undefined
}

let peopleCreated = 0

interface JoinOptions {
  metadata?: Uint8Array
  hello?: Uint8Array
  version?: number
  credentials?: Uint8Array
  /** Overrides fields of the `membership` that the person would truthfully send. */
  membership?: Partial<NonNullable<JoinFrame['membership']>>
}

export class Person {
  readonly peer = new Uint8Array(32)
  session = new Uint8Array(16).fill(0xff)
  metadata = new Uint8Array()
  /** The frames that were received on the current socket. */
  received: Frame[] = []
  view = new RosterView()
  socket: TestSocket | undefined
  #room: Room | undefined
  #isPinging = true
  #framesTaken = 0
  #sessions = 0
  readonly #number: number

  constructor(name: string, number = ++peopleCreated) {
    this.peer.set(utf8(name).subarray(0, 28), 4)
    new DataView(this.peer.buffer).setUint32(0, number)
    this.#number = number
  }

  /** Joins with a new session, like a reloaded page. An earlier connection closes first. */
  joins(room: Room, options: JoinOptions = {}): this {
    if (this.#room !== undefined) {
      this.closes()
    }

    this.session = new Uint8Array(16)

    // The first two bytes become the tag in the member's address, so they must be different for
    // every session in a test.
    this.#sessions++
    new DataView(this.session.buffer).setUint16(0, this.#sessions * 256 + (this.#number % 256))
    new DataView(this.session.buffer).setUint32(4, this.#number)

    return this.#connects(room, options)
  }

  /** Reconnects with the same session, on a new socket. */
  resumes(room: Room, options: JoinOptions = {}): this {
    return this.#connects(room, options)
  }

  closes(): void {
    this.#disconnect({ isLeaving: true })
  }

  closesWith(code: number): void {
    const socket = this.socket as TestSocket
    socket.open = false
    this.room.host.closed(socket, code, this.room.nowMs)
  }

  breaks(): void {
    this.#disconnect({ isLeaving: false })
  }

  /** Stops pinging, without closing the socket. */
  vanishes(): void {
    this.#isPinging = false
  }

  pings(): void {
    if (this.#isPinging && this.socket?.open === true) {
      this.room.host.ping(this.socket, this.room.nowMs)
    }
  }

  sends(frame: Frame): void {
    this.sendsBytes(encode(frame))
  }

  sendsBytes(bytes: Uint8Array): void {
    if (this.socket?.open === true) {
      this.room.host.message(this.socket, bytes.slice(), this.room.nowMs)
    }
  }

  sendsText(text: string): void {
    if (this.socket?.open === true) {
      this.room.host.text(this.socket, text, this.room.nowMs)
    }
  }

  relaysTo(other: Person, text: string): void {
    this.sends({ kind: 'relay', address: other.address, payload: utf8(text) })
  }

  broadcasts(text: string): void {
    this.sends({ kind: 'broadcast', address: 0, payload: utf8(text) })
  }

  appends(text: string, number = 1): void {
    this.sends({
      kind: 'append',
      mark: { number, seenAtMs: this.view.positionMs },
      payload: utf8(text),
    })
  }

  awaits(...members: Person[]): this {
    this.sends({ kind: 'awaiting', members })
    return this
  }

  sweeps(): void {
    this.sends({ kind: 'sweep' })
  }

  describes(text: string): void {
    this.sends({ kind: 'metadata', address: 0, metadata: utf8(text) })
  }

  get address(): number {
    if (this.view.address === undefined) {
      throw new Error('this person has not received a welcome')
    }

    return this.view.address
  }

  get isHere(): boolean {
    return this.socket?.open === true && this.view.complete
  }

  get room(): Room {
    if (this.#room === undefined) {
      throw new Error('this person has not joined a room')
    }

    return this.#room
  }

  /** Returns the frames of the given kind that have arrived since the last call. */
  takeFrames<Kind extends FrameKind>(kind: Kind): Extract<Frame, { kind: Kind }>[] {
    const fresh = this.received.slice(this.#framesTaken)
    this.#framesTaken = this.received.length
    return fresh.filter((frame): frame is Extract<Frame, { kind: Kind }> => frame.kind === kind)
  }

  /** Like `takeFrames`, for the listings of `member` frames with this state. */
  takeChanges(state: MemberState): RosterMember[] {
    return changesIn(this.takeFrames('member'), state)
  }

  knew(address: number): boolean {
    return this.received.some((frame) => {
      if (frame.kind === 'member') {
        return frame.member.address === address
      }

      return frame.kind === 'roster' && frame.members.some((member) => member.address === address)
    })
  }

  #connects(room: Room, options: JoinOptions): this {
    this.#room = room

    if (!room.people.includes(this)) {
      room.people.push(this)
    }

    const { socket, received, view, metadata, session } = this
    const before = { socket, received, view, metadata, session: socket?.session ?? session }

    this.#isPinging = true
    this.metadata = Uint8Array.from(options.metadata ?? metadata)
    this.received = []
    this.#framesTaken = 0
    this.view = new RosterView()

    const version = options.version ?? WIRE_VERSION
    const { hello = new Uint8Array(), credentials = new Uint8Array() } = options
    const positionMs = socket?.session === session ? view.positionMs : 0
    const join: JoinFrame = {
      kind: 'join',
      version,
      peer: this.peer,
      session,
      hello,
      membership: {
        positionMs,
        wantsReplay: true,
        mark: { number: 0, seenAtMs: 0 },
        credentials,
        ...options.membership,
      },
      metadata: this.metadata,
    }

    this.socket = this.#createSocket()
    room.host.connect(this.socket, join, room.nowMs)

    // After a refused join, the person keeps its previous connection if that is still open.
    if (!this.socket.open && socket?.open === true) {
      Object.assign(this, before)
    }

    return this
  }

  #createSocket(): TestSocket {
    const { received, view, session } = this
    const socket: TestSocket = {
      session,
      open: true,
      closedWith: undefined,
      send: (message) => {
        if (!socket.open) {
          return
        }

        for (const frame of splitFrames(message.slice()).map(decode)) {
          received.push(frame)
          view.receive(frame)
        }
      },
      close: (code, reason) => {
        if (!socket.open) {
          return
        }

        socket.open = false
        socket.closedWith = { code, reason }
      },
    }

    return socket
  }

  #disconnect({ isLeaving }: { isLeaving: boolean }): void {
    const { socket } = this
    if (socket === undefined || !socket.open) {
      return
    }

    socket.open = false
    this.room.host.gone(socket, isLeaving, this.room.nowMs)
  }
}

export function expectGone(person: Person, state: MemberState): void {
  const { address } = person
  const others = person.room.present().filter((other) => other !== person)
  for (const other of others) {
    expect(other.view.members.has(address)).toBe(false)

    if (!other.knew(address)) {
      continue // the other member joined after this person had left
    }

    expect(other.takeChanges(state)).toContainEqual(expect.objectContaining({ address }))
  }
}

export function expectReconnecting(person: Person): void {
  for (const other of person.room.present()) {
    expect(other.view.reconnecting.has(person.address)).toBe(true)
  }
}

export function expectClosed(person: Person, code: number, reason: string): void {
  expect(person.received.at(-1)).toEqual({
    kind: 'refusal',
    code: reason,
    refusedType: 0,
    retryAfterMs: 0,
  })

  expect(person.socket?.closedWith).toEqual({ code, reason })
}

/**
 * Expects that each member sees exactly the other members, with their current metadata (invariants
 * 1 and 3).
 */
export function expectAgreement(room: Room): void {
  const present = room.present()
  for (const person of present) {
    const expected = present.filter((other) => other !== person).map(describeMember)
    expect(person.view.peers()).toEqual(expected.sort())
  }

  expect(room.host.count).toBe(present.length)
}
