// A room of key machines in virtual time, with a model of the edge's log and of the links between
// members. Frames are not encrypted here: a frame counts as read if its receiver is handed the same
// secret as its sender.

import * as t from '../../../protocol/core/base/codec.ts'
import { toHex } from '../../../protocol/core/base/encoding.ts'
import { KeyChain } from '../../../protocol/core/room/key/chain.ts'
import type { EpochRecord } from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import { memberHash, roomTag } from '../../../protocol/core/room/key/crypto/schedule.ts'
import {
  type RoomKeyEffect,
  type RoomKeyInput,
  RoomKeyMachine,
} from '../../../protocol/core/room/key/machine.ts'
import type { MemberEntry } from '../../../protocol/core/room/key/members.ts'
import { KEY_MESSAGE, type KeyMessage } from '../../../protocol/core/room/key/messages.ts'
import type { Continuity, FrameKind, LogPosition } from '../../../protocol/core/room/key/types.ts'
import { seeded } from '../../support/seeded-random.ts'

export const TAG = roomTag('test', 'room')

/**
 * A frozen member handles nothing. A withholding one never answers, and a lying one invents keys.
 */
export type Behaviour = 'honest' | 'frozen' | 'withholding' | 'lying'

export interface SentFrame {
  readonly sender: Member
  readonly kind: FrameKind
  readonly keyId: string
  readonly secret: string
  readonly seen: LogPosition
  readonly sealedAtMs: number
  readonly outcomes: Map<Member, string>
}

export interface Member {
  entry: MemberEntry
  readonly machine: RoomKeyMachine
  readonly latencyMs: number
  readonly joinedAtMs: number
  behaviour: Behaviour
  leftAtMs?: number
  isRevoked?: boolean
  /** Everything that the member can compute from the keys that it has been given or has served. */
  readonly knowledge: KeyChain[]
  readonly received: KeyMessage[]
  readonly drops: string[]
  readonly links: Set<Member>
  /** Changes or withholds the member's answers. */
  tamper?: (message: KeyMessage) => KeyMessage | undefined
  reseals: number
  alarmAtMs?: number | undefined
}

export class KeyRoom {
  nowMs = 0
  /** The members that the edge lists. */
  members: Member[] = []
  readonly frames: SentFrame[] = []
  readonly records: { readonly by: Member; readonly atMs: number }[] = []
  handshakes = 0
  requests = 0
  /** How long a cryptographic operation takes. A handshake takes twenty. */
  operationMs = 0
  /** The members' records do not reach the log before this time. */
  appendsStallUntilMs = 0
  readonly random: () => number
  readonly #everyone = new Map<string, Member>()
  readonly #callbacks = new Map<number, (effect: RoomKeyEffect) => void>()
  readonly #linkReadyAtMs = new Map<string, number>()
  #events: { readonly atMs: number; run(): void }[] = []
  #position: LogPosition = { log: 1, index: 0 }
  #lastToken = 0

  constructor(seed = 1) {
    this.random = seeded(seed)
  }

  /** Returns a room whose members have joined one second after each other. */
  static of(size: number, seed = 1): KeyRoom {
    const room = new KeyRoom(seed)
    for (let count = 0; count < size; count++) {
      room.join()
      room.run(1_000)
    }

    return room
  }

  at(index: number): Member {
    const member = this.members.at(index)
    if (member === undefined) {
      throw new Error(`the room has no member ${index}`)
    }

    return member
  }

  randomBytes(length: number): Uint8Array {
    return Uint8Array.from({ length }, () => Math.floor(this.random() * 256))
  }

  randomId(): string {
    const [peer, session] = [this.randomBytes(32), this.randomBytes(16)]
    return memberHash({ peer, session, credentials: new Uint8Array() })
  }

  // ---- the edge ---------------------------------------------------------------------------------

  /** With `shownTo`, the edge hides the newcomer from everybody else. */
  join({ shownTo }: { readonly shownTo?: readonly Member[] } = {}): Member {
    const taken = new Set(this.members.map(({ entry }) => entry.slot))
    let slot = 0
    while (taken.has(slot)) {
      slot += 1
    }

    const hash = this.randomId()
    const randomSecret = () => this.randomBytes(32)
    const member: Member = {
      entry: { hash, endpoint: hash, slot, joinedAt: this.#append(), isReachable: true },
      machine: new RoomKeyMachine({ tag: TAG, selfHash: hash, random: this.random, randomSecret }),
      latencyMs: 5 + Math.floor(this.random() * 60),
      joinedAtMs: this.nowMs,
      behaviour: 'honest',
      knowledge: [],
      received: [],
      drops: [],
      links: new Set(),
      reseals: 0,
    }

    for (const other of shownTo ?? this.members) {
      this.#notify(other, { kind: 'memberChanged', entry: member.entry })
      this.#notify(member, { kind: 'memberChanged', entry: other.entry })
    }

    this.#enter(member, 'first')

    this.#everyone.set(hash, member)

    if (shownTo === undefined) {
      this.members.push(member)

      // A hostile edge tells former and hidden members about every join.
      for (const chain of [...this.#everyone.values()].flatMap(({ knowledge }) => knowledge)) {
        chain.admit(hash)
      }
    }

    return member
  }

  leave(member: Member, { isRevoked = false } = {}): void {
    this.members = this.members.filter((each) => each !== member)
    member.leftAtMs = this.nowMs
    member.isRevoked = isRevoked
    member.behaviour = 'frozen'

    this.#append()

    for (const other of this.members) {
      const atMs = this.nowMs + other.latencyMs
      this.#notify(other, { kind: 'left', member: member.entry.hash, isRevoked, atMs })
    }
  }

  /** Announces the ban of somebody who has already left. */
  revokeOutsider(): void {
    this.#append()
    for (const member of this.members) {
      this.#notify(member, { kind: 'outsiderRevoked' })
    }
  }

  /** Interrupts one member's socket for a moment. */
  reconnect(member: Member, continuity: Continuity): void {
    this.#notify(member, { kind: 'interrupted', atMs: this.nowMs })
    this.#enter(member, continuity)
  }

  /** Begins a new log, to which all members return at once. */
  restart(): void {
    this.#position = { log: this.#position.log + 1, index: 0 }

    for (const member of this.members) {
      member.entry = { ...member.entry, joinedAt: this.#append() }
    }

    for (const member of this.members) {
      this.#notify(member, { kind: 'interrupted', atMs: this.nowMs })

      for (const other of this.members.filter((each) => each !== member)) {
        this.#notify(member, { kind: 'memberChanged', entry: other.entry })
      }

      this.#enter(member, 'restarted')
    }
  }

  /** Logs a record. By default, it announces a key that does not exist. */
  announce(by: Member, fields: Partial<EpochRecord> = {}): void {
    const invented = { keyId: this.randomId(), presenceId: this.randomId(), seen: this.#position }
    const record = { ...invented, ...fields }
    const position = this.#append()
    this.records.push({ by, atMs: this.nowMs })

    for (const member of this.members) {
      const input: RoomKeyInput =
        member === by
          ? { kind: 'ownRecord', record, position }
          : { kind: 'record', sender: by.entry.hash, record, position }
      this.#notify(member, input)
    }
  }

  #append(): LogPosition {
    this.#position = { ...this.#position, index: this.#position.index + 1 }
    return this.#position
  }

  #enter(member: Member, continuity: Continuity): void {
    const atMs = this.nowMs + member.latencyMs
    this.#notify(member, { kind: 'entered', self: member.entry, continuity, atMs })
  }

  #notify(member: Member, input: RoomKeyInput): void {
    this.#after(member.latencyMs, () => this.dispatch(member, input))
  }

  // ---- frames -----------------------------------------------------------------------------------

  /** Sends a frame as soon as the member has a key. The returned list then holds it. */
  say(sender: Member, kind: FrameKind = 'reliable', withoutFormerMembers = false): SentFrame[] {
    const sent: SentFrame[] = []
    const token = this.#expect((effect) => {
      if (effect.kind === 'sealWith' && effect.key !== undefined) {
        const { id, secret } = effect.key
        sent.push(this.send(sender, kind, id, toHex(secret), effect.seen))
      }
    })

    this.dispatch(sender, { kind: 'keyToSeal', token, frameKind: kind, withoutFormerMembers })
    return sent
  }

  send(sender: Member, kind: FrameKind, keyId: string, secret = '', seen = this.#position) {
    const outcomes = new Map<Member, string>()
    const frame: SentFrame = { sender, kind, keyId, secret, seen, sealedAtMs: this.nowMs, outcomes }
    this.frames.push(frame)

    this.#after(sender.latencyMs, () => {
      for (const member of this.members.filter((each) => each !== sender)) {
        this.deliver(frame, member)
      }
    })

    return frame
  }

  deliver(frame: SentFrame, to: Member): void {
    const { sender, kind, keyId, seen } = frame
    const token = this.#expect((effect) => {
      if (effect.kind === 'openWith') {
        const key = effect.result
        const isRight = typeof key !== 'string' && toHex(key.secret) === frame.secret
        frame.outcomes.set(to, isRight ? 'opened' : String(key))
      }
    })

    const arrivedAtMs = this.nowMs + to.latencyMs
    const lookup = { token, sender: sender.entry.hash, frameKind: kind, keyId, seen, arrivedAtMs }
    this.#notify(to, { kind: 'keyToOpen', ...lookup })
  }

  #expect(callback: (effect: RoomKeyEffect) => void): number {
    this.#callbacks.set(++this.#lastToken, callback)
    return this.#lastToken
  }

  // ---- links ------------------------------------------------------------------------------------

  transmit(from: Member, to: Member, message: KeyMessage): void {
    const oneWayMs = from.latencyMs + to.latencyMs
    const link = [from.entry.hash, to.entry.hash].sort().join()

    if (!from.links.has(to)) {
      from.links.add(to)
      to.links.add(from)
      this.handshakes += 1
      this.#linkReadyAtMs.set(link, this.nowMs + 2 * oneWayMs + 20 * this.operationMs)
    }

    const bytes = t.encode(KEY_MESSAGE, message)
    const waitMs = Math.max(0, (this.#linkReadyAtMs.get(link) ?? 0) - this.nowMs)
    this.#after(waitMs + oneWayMs + 2 * this.operationMs, () => {
      if (to.behaviour !== 'frozen') {
        this.#receive(from, to, bytes)
      }
    })
  }

  #receive(from: Member, to: Member, bytes: Uint8Array): void {
    const message = t.decode(KEY_MESSAGE, bytes)
    to.received.push(t.decode(KEY_MESSAGE, bytes))

    if (message.kind === 'request') {
      const { wanted } = message
      this.dispatch(from, { kind: 'requestSettled', to: to.entry.hash, wanted, isDelivered: true })
      this.dispatch(to, { kind: 'request', endpoint: from.entry.endpoint, message })
    } else {
      this.dispatch(to, { kind: 'answer', from: from.entry.hash, message })
    }
  }

  #answer(from: Member, to: Member, genuine: KeyMessage): void {
    const isLie = from.behaviour === 'lying' && genuine.kind === 'grant'
    const lie = isLie ? { ...genuine, secret: this.randomBytes(32) } : genuine
    const message = from.tamper === undefined ? lie : from.tamper(lie)
    if (message === undefined || from.behaviour === 'withholding') {
      return
    }

    if (message.kind === 'grant') {
      this.#learn(from, to, message)
    }

    this.transmit(from, to, message)
  }

  #learn(from: Member, to: Member, grant: Extract<KeyMessage, { kind: 'grant' }>): void {
    const hashes = this.members.map(({ entry }) => entry.hash)
    const founders = grant.founders.length > 0 ? grant.founders : [...hashes].sort()

    for (const member of [from, to]) {
      const chain = KeyChain.from(TAG, { ...grant, founders })
      for (const hash of hashes) {
        chain?.admit(hash)
      }

      member.knowledge.push(...(chain ? [chain] : []))
    }
  }

  // ---- running ----------------------------------------------------------------------------------

  dispatch(member: Member, input: RoomKeyInput): void {
    if (member.behaviour === 'frozen') {
      return
    }

    for (const effect of member.machine.receive(input, this.nowMs)) {
      this.#perform(member, effect)
    }

    const atMs = member.machine.wakeAtMs
    if (atMs !== undefined && (member.alarmAtMs === undefined || atMs < member.alarmAtMs)) {
      member.alarmAtMs = atMs
      this.#after(Math.max(1, atMs - this.nowMs), () => {
        if (member.alarmAtMs === atMs) {
          member.alarmAtMs = undefined
          this.dispatch(member, { kind: 'wake' })
        }
      })
    }
  }

  #perform(member: Member, effect: RoomKeyEffect): void {
    const { operationMs } = this
    switch (effect.kind) {
      case 'sendRequest':
        this.requests += 1
        return this.transmit(member, this.#everyone.get(effect.to) as Member, effect.message)

      case 'sendAnswer':
        return this.#answer(member, this.#everyone.get(effect.to) as Member, effect.message)

      case 'appendRecord': {
        const stallMs = this.appendsStallUntilMs - this.nowMs
        return this.#after(Math.max(member.latencyMs + operationMs, stallMs), () => {
          if (this.members.includes(member)) {
            this.announce(member, effect.record)
          }
        })
      }

      case 'openWith':
      case 'sealWith':
        this.#callbacks.get(effect.token)?.(effect)
        this.#callbacks.delete(effect.token)
        return

      case 'measure':
        return this.#after(operationMs, () => {
          this.dispatch(member, { kind: 'measured', operationMs })
        })

      case 'resealPresence':
        member.reseals += 1
        return

      case 'drop':
        member.drops.push(effect.reason)
        return
    }
  }

  #after(delayMs: number, run: () => void): void {
    const atMs = this.nowMs + delayMs
    const index = this.#events.findLastIndex((event) => event.atMs <= atMs)
    this.#events.splice(index + 1, 0, { atMs, run })
  }

  run(durationMs: number): void {
    const endMs = this.nowMs + durationMs
    for (let next = this.#events[0]; next && next.atMs <= endMs; next = this.#events[0]) {
      this.#events.shift()
      this.nowMs = next.atMs
      next.run()
    }

    this.nowMs = endMs
  }

  /** Lets each honest member say something, and returns the frames that could be sent. */
  talk(durationMs = 1_000): SentFrame[] {
    const honest = this.members.filter(({ behaviour }) => behaviour === 'honest')
    const sent = honest.map((member) => this.say(member))
    this.run(durationMs)

    return sent.flat()
  }
}

export function canRead(member: Member, { keyId }: SentFrame): boolean {
  return member.knowledge.some((chain) => chain.key(keyId) !== undefined)
}

export function keyIdsOf(frames: readonly SentFrame[]): string[] {
  return [...new Set(frames.map(({ keyId }) => keyId))]
}

/** The distinct outcomes of the frames at all of their receivers. */
export function outcomesOf(frames: readonly SentFrame[]): string[] {
  return [...new Set(frames.flatMap(({ outcomes }) => [...outcomes.values()]))].sort()
}
