// Encrypts and signs the frames of one room, and verifies and decrypts them.
//
// Every member has the key, so only the signature shows who sent a frame. Both the signature and
// the ciphertext are bound to the room, the sender's member hash and the whole header. A member
// therefore cannot even pass off another's ciphertext as its own.
//
// A *member hash* identifies one membership, from a join to its leave. An *epoch* begins when a
// member picks a new random secret, from which the room's keys are derived (schedule.ts). The
// member announces it in an *epoch record*, a frame that is signed but not encrypted.

import { concat, utf8 } from '../../../base/bytes.ts'
import * as t from '../../../base/codec.ts'
import { CONTEXTS } from '../../../crypto/contexts.ts'
import { type AeadKey, type IdentityKey, SIZES, type Suite } from '../../../crypto/suite.ts'
import type { CompactVerifier } from '../../../identity/compact-signatures.ts'
import { HEADER, ID, pad, type SignedFrame, unpad } from '../frames.ts'
import type { FrameContent, LogPosition } from '../types.ts'
import { cipherKey, type FrameKey } from './schedule.ts'

export interface FrameCipherOptions {
  readonly suite: Pick<Suite, 'aead' | 'random'>
  /** A hash that identifies the room. */
  readonly tag: Uint8Array
  /** Our own member hash. */
  readonly self: string
  readonly identity: Pick<IdentityKey, 'signCompact'>
  /** Derived from the room's password, if it has one. It is mixed into every cipher key. */
  readonly passwordKey?: Uint8Array | undefined
}

export interface EpochRecord {
  /** The id of the epoch's first key for messages. That key advances with each join. */
  readonly keyId: string
  /** The id of the key that encrypts the members' presence throughout the epoch. */
  readonly presenceId: string
  /** The last join or epoch record that the announcer had seen in the edge's log of the room. */
  readonly seen: LogPosition
}

export class FrameCipher {
  readonly #options: FrameCipherOptions
  readonly #ciphers = new WeakMap<FrameKey, Promise<AeadKey>>()

  constructor(options: FrameCipherOptions) {
    this.#options = options
  }

  /**
   * Encrypts and signs a frame. `seen` is the last join or epoch record that we have seen. It tells
   * a newcomer whether we knew of its join, and so whether the frame is meant for it.
   *
   * The key's secret is read before the first `await`, so the caller may erase it right away.
   */
  async seal(key: FrameKey, content: FrameContent, seen: LogPosition): Promise<Uint8Array> {
    const { suite, self } = this.#options
    const { kind, priorityIndex, counter, plaintext } = content
    const nonce = suite.random(SIZES.nonce)
    const header = t.encode(HEADER, { kind, keyId: key.id, priorityIndex, counter, seen, nonce })

    const cipher = await this.#cipherFor(key)

    // Padding hides the exact length of a reliable message.
    const padded = kind === 'reliable' ? pad(plaintext) : plaintext
    const body = await cipher.seal(nonce, this.#withRoomAndSender(self, header), padded)

    return this.#sign(header, body)
  }

  signRecord({ keyId, presenceId, seen }: EpochRecord): Promise<Uint8Array> {
    // A record is not encrypted, so its nonce, priority and counter are unused and zero.
    const nonce = new Uint8Array(SIZES.nonce)
    const header = t.encode(HEADER, {
      kind: 'epoch',
      keyId,
      priorityIndex: 0,
      counter: 0,
      seen,
      nonce,
    })
    return this.#sign(header, t.encode(ID, presenceId))
  }

  verify(sender: string, verifier: CompactVerifier, frame: SignedFrame): Promise<boolean> {
    const signed = this.#withRoomAndSender(sender, frame.headerBytes, frame.body)
    return verifier.verify(CONTEXTS.roomFrame, signed, frame.signature)
  }

  /** Does not check the signature. As with `seal`, the caller may erase the key right away. */
  async decrypt(
    sender: string,
    key: FrameKey,
    frame: SignedFrame,
  ): Promise<Uint8Array | undefined> {
    const { header, headerBytes, body } = frame
    const cipher = await this.#cipherFor(key)
    const opened = await cipher.open(
      header.nonce,
      this.#withRoomAndSender(sender, headerBytes),
      body,
    )

    const isPadded = header.kind === 'reliable'
    return isPadded && opened !== undefined ? unpad(opened) : opened
  }

  async #sign(header: Uint8Array, body: Uint8Array): Promise<Uint8Array> {
    const { identity, self } = this.#options
    const signature = await identity.signCompact(
      CONTEXTS.roomFrame,
      this.#withRoomAndSender(self, header, body),
    )
    return concat([header, body, signature])
  }

  /** Prefixes data with the room and its sender, which binds a signature or ciphertext to both. */
  #withRoomAndSender(sender: string, ...parts: Uint8Array[]): Uint8Array {
    return concat([this.#options.tag, utf8(sender), ...parts])
  }

  #cipherFor(key: FrameKey): Promise<AeadKey> {
    const { suite, passwordKey } = this.#options
    const cipher = this.#ciphers.get(key) ?? suite.aead.key(cipherKey(key, passwordKey))
    this.#ciphers.set(key, cipher)

    return cipher
  }
}

/** Reads the record from a frame of the kind `epoch`. */
export function readEpochRecord({ header, body }: SignedFrame): EpochRecord {
  return { keyId: header.keyId, presenceId: t.decode(ID, body), seen: header.seen }
}
