// Simulates the members of a room, their links, and the room that relays their frames. Sent
// messages are queued until a test delivers them.
//
// This does not use test/sim/simulator.ts, because the test chooses the order of deliveries, and
// each member has a clock of its own.

import { createHash } from 'node:crypto'
import { equalBytes, utf8 } from '../../../protocol/core/base/bytes.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { type Ed25519, nativeEd25519 } from '../../../protocol/core/crypto/ed25519.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { type BroadcastEffect, roomTag } from '../../../protocol/core/group-encryption/frames.ts'
import { GroupSession } from '../../../protocol/core/group-encryption/group-session.ts'

export const ed25519 = nativeEd25519(crypto.subtle as unknown as Subtle)

const checksum = (key: Uint8Array, bytes: Uint8Array) =>
  createHash('sha512').update(key).update(bytes).digest()

/** Detects changed frames, but is insecure. It is for tests that send thousands of broadcasts. */
export const fakeEd25519: Ed25519 = {
  signingKey: async (seed) => ({ publicKey: seed, sign: async (bytes) => checksum(seed, bytes) }),
  verify: async (key, signature, bytes) => equalBytes(signature, checksum(key, bytes)),
}

/** A suite that may come with its own Ed25519. */
type Crypto = Suite & { readonly ed25519?: Ed25519 }

export const text = (bytes: Uint8Array) => Buffer.from(bytes).toString()

/**
 * Returns the connection id of a numbered member as bytes, which is how a broadcast identifies its
 * sender.
 */
export const idBytes = (number: number) => utf8(idOf(number))
export const idOf = (number: number): string => toBase64url(new Uint8Array(16).fill(number))

export const PLACE = { network: 'demo', room: 'lobby' }

export class Member {
  readonly id: string
  readonly sealed: GroupSession
  /** The delivered messages as text. */
  readonly heard: { readonly from: string; readonly said: string }[] = []
  readonly drops: DropReason[] = []
  /** The sender that each drop was attributed to. */
  readonly droppedFrom: string[] = []
  /** The service messages that this member has sent and that the test has not delivered yet. */
  readonly service: { readonly to: string; readonly bytes: Uint8Array }[] = []
  readonly frames: Uint8Array[] = []
  nowMs = 0

  private constructor(id: string, sealed: GroupSession) {
    this.id = id
    this.sealed = sealed
  }

  static async of(suite: Crypto, number: number, place = PLACE): Promise<Member> {
    const self = idOf(number)
    const tag = await roomTag(suite.hash, place.network, place.room)
    return new Member(
      self,
      new GroupSession({ suite, ed25519: suite.ed25519 ?? ed25519, tag }, self),
    )
  }

  get said(): readonly string[] {
    return this.heard.map(({ said }) => said)
  }

  async says(what: string | Uint8Array): Promise<void> {
    await this.#perform(
      this.sealed.broadcast(typeof what === 'string' ? utf8(what) : what, this.nowMs),
    )
  }

  async sees(member: string): Promise<void> {
    await this.#perform(this.sealed.arrived(member, this.nowMs))
  }

  async misses(member: string): Promise<void> {
    await this.#perform(this.sealed.departed(member, this.nowMs))
  }

  async hears(from: string, frame: Uint8Array): Promise<void> {
    await this.#perform(this.sealed.receiveFrame(from, frame, this.nowMs))
  }

  async reads(from: string, service: Uint8Array): Promise<void> {
    await this.#perform(this.sealed.receiveService(from, service, this.nowMs))
  }

  async waits(ms: number): Promise<void> {
    const until = this.nowMs + ms
    for (
      let at = this.sealed.wakeAtMs;
      at !== undefined && at <= until;
      at = this.sealed.wakeAtMs
    ) {
      this.nowMs = Math.max(this.nowMs, at)
      await this.#perform(this.sealed.wake(this.nowMs))
      if (this.sealed.wakeAtMs === at)
        throw new Error(`the session set the same wake-up time again after waking at ${at}`)
    }
    this.nowMs = until
  }

  async #perform(answer: Promise<readonly BroadcastEffect[]>): Promise<void> {
    for (const effect of await answer) {
      if (effect.kind === 'toRoom') this.frames.push(effect.payload)
      else if (effect.kind === 'toMember')
        this.service.push({ to: effect.member, bytes: effect.bytes })
      else if (effect.kind === 'deliver')
        this.heard.push({ from: effect.from, said: text(effect.data) })
      else {
        this.drops.push(effect.reason)
        this.droppedFrom.push(effect.from)
      }
    }
  }
}

export async function company(suite: Crypto, size: number): Promise<Member[]> {
  const members = await Promise.all(
    Array.from({ length: size }, (_, number) => Member.of(suite, number + 1)),
  )
  for (const one of members)
    for (const other of members) if (one !== other) await one.sees(other.id)
  return members
}

/** Delivers the service messages that a member sent, in order. */
export async function carryService(from: Member, members: readonly Member[]): Promise<void> {
  for (const { to, bytes } of from.service.splice(0))
    await members.find(({ id }) => id === to)?.reads(from.id, bytes)
}

export async function carryFrames(from: Member, to: readonly Member[]): Promise<void> {
  for (const frame of from.frames.splice(0))
    for (const member of to) if (member !== from) await member.hears(from.id, frame)
}

/** Delivers everything that a member has sent, starting with the messages on its links. */
export async function carry(from: Member, members: readonly Member[]): Promise<void> {
  await carryService(from, members)
  await carryFrames(from, members)
}

export async function joins(newcomer: Member, members: readonly Member[]): Promise<void> {
  for (const member of members) {
    await member.sees(newcomer.id)
    await newcomer.sees(member.id)
  }
}

export async function leaves(leaver: Member, members: readonly Member[]): Promise<void> {
  for (const member of members) if (member !== leaver) await member.misses(leaver.id)
}
