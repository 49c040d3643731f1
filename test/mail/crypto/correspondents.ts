// Test peers that exchange encrypted mail, along with the prekeys that an edge holds for them. This
// file uses no test runner or platform API, because differential.ts runs it on every platform.

import { equalBytes, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'
import { type Opened, openEnvelope } from '../../../protocol/mail/crypto/decryption.ts'
import {
  type Bundle,
  joinBundle,
  readBundle,
  splitPublication,
} from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  NO_PREKEYS,
  type Prekeys,
  type Published,
  rotatePrekeys,
} from '../../../protocol/mail/crypto/prekeys.ts'
import { needsBundle, seal } from '../../../protocol/mail/crypto/seal.ts'
import type { SessionRecord } from '../../../protocol/mail/crypto/session.ts'
import { newSessionRecord } from '../../../protocol/mail/crypto/session-record.ts'
import {
  packPrekeys,
  packSessionRecord,
  unpackPrekeys,
  unpackSessionRecord,
} from './stored-state.ts'

export const NOW = 1_800_000_000_000
export const HOUR = 3_600_000
export const DAY = 24 * HOUR

export interface Writing {
  /** Whether the edge has a one-time prekey left for this message. The default is true. */
  readonly oneTime?: boolean
  readonly nowMs?: number
}

export interface Kept {
  readonly prekeys: Uint8Array
  readonly book: readonly Uint8Array[]
}

export class Correspondent {
  readonly suite: Suite
  readonly identity: Signer
  readonly mailbox: Uint8Array
  prekeys: Prekeys = NO_PREKEYS
  book: readonly SessionRecord[] = []
  /** The prekeys that the edge holds for this peer. */
  head = new Uint8Array()
  oneTime: Uint8Array[] = []
  publication = new Uint8Array()

  constructor(suite: Suite, identity: Signer) {
    this.suite = suite
    this.identity = identity
    this.mailbox = identity.id.map((byte) => byte ^ 0xff)
  }

  static async no(suite: Suite, number: number, oneTime = 2): Promise<Correspondent> {
    const one = new Correspondent(
      suite,
      await identityFromSeed(suite, new Uint8Array(32).fill(number)),
    )
    await one.publishes(oneTime)

    return one
  }

  get id(): Uint8Array {
    return this.identity.id
  }

  async publishes(oneTime = 2, nowMs = NOW): Promise<void> {
    this.gives(await rotatePrekeys(this.suite, this.identity, nowMs, this.prekeys, oneTime))
  }

  gives({ publication, prekeys }: Published): void {
    const split = splitPublication(publication)
    if (split === undefined) {
      throw new Error('the prekey publication is malformed')
    }

    this.prekeys = prekeys
    this.publication = publication.slice()
    this.head = split.head.slice()
    this.oneTime = split.oneTime.map((bytes) => bytes.slice())
  }

  drawn(oneTime = true): Uint8Array {
    return joinBundle(this.head, oneTime ? this.oneTime.shift() : undefined)
  }

  with(peer: Correspondent): SessionRecord | undefined {
    return this.book.find((one) => equalBytes(one.peer, peer.id))
  }

  /** Fetches another peer's prekey bundle, and verifies it. */
  async draws(from: Correspondent, oneTime = true, nowMs = NOW): Promise<Bundle> {
    const bundle = await readBundle(this.suite, from.drawn(oneTime), from.id, nowMs)
    if (bundle.kind === 'drop') {
      throw new Error(`the prekey bundle was rejected: ${bundle.reason}`)
    }

    return bundle
  }

  async writes(
    to: Correspondent,
    text: string | Uint8Array,
    how: Writing = {},
  ): Promise<Uint8Array> {
    const { nowMs = NOW, oneTime = true } = how
    const sessionRecord = this.with(to) ?? newSessionRecord(to.id, nowMs)
    const bundle = needsBundle(sessionRecord, nowMs)
      ? await this.draws(to, oneTime, nowMs)
      : undefined
    const content = typeof text === 'string' ? utf8(text) : text
    const sealed = await seal(this.suite, this, sessionRecord, content, { nowMs, bundle })
    this.keeps(sealed.sessionRecord)

    return sealed.envelope
  }

  keeps(sessionRecord: SessionRecord): void {
    const others = this.book.filter(({ peer }) => !equalBytes(peer, sessionRecord.peer))
    this.book = [sessionRecord, ...others]
  }

  /** Decrypts an envelope, and does not change the state. */
  opens(envelope: Uint8Array, nowMs = NOW) {
    const { id, prekeys, book: sessionRecords } = this
    return openEnvelope(this.suite, { id, prekeys, sessionRecords }, envelope, nowMs)
  }

  /** Returns the text of a message, or the reason in parentheses if the message is dropped. */
  async reads(envelope: Uint8Array, nowMs = NOW): Promise<string> {
    const opened = await this.opens(envelope, nowMs)
    if (opened.kind === 'drop') {
      return `(${opened.reason})`
    }

    this.commits(opened)
    return new TextDecoder().decode(opened.content)
  }

  commits({ sessionRecord, prekeys }: Opened): void {
    this.prekeys = prekeys
    this.keeps(sessionRecord)
  }

  kept(): Kept {
    return { prekeys: packPrekeys(this.prekeys), book: this.book.map(packSessionRecord) }
  }

  restores({ prekeys, book }: Kept): this {
    const [keys, all] = [unpackPrekeys(prekeys), book.map(unpackSessionRecord)]
    if (keys === undefined || !all.every((one) => one !== undefined)) {
      throw new Error('the stored state could not be restored')
    }

    this.prekeys = keys
    this.book = all
    return this
  }

  /** Returns a copy of this peer's identity and state, as an attacker who stole them would have. */
  stolen(): Correspondent {
    return new Correspondent(this.suite, this.identity).restores(this.kept())
  }

  loses(): void {
    this.prekeys = NO_PREKEYS
    this.book = []
  }
}

export interface Pair {
  readonly alice: Correspondent
  readonly bob: Correspondent
}

export async function pairOf(suite: Suite, other = suite): Promise<Pair> {
  return { alice: await Correspondent.no(suite, 1), bob: await Correspondent.no(other, 2) }
}

export async function acquainted(suite: Suite, other = suite): Promise<Pair> {
  const { alice, bob } = await pairOf(suite, other)
  await bob.reads(await alice.writes(bob, 'hello'))
  await alice.reads(await bob.writes(alice, 'hello to you'))

  return { alice, bob }
}
