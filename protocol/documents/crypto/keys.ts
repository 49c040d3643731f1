// Derives the keys of members and epochs, and encrypts edits, checkpoints and live frames.
//
// Each epoch has a read key, which all members get, and a write key, which only writers and admins
// get. Stored entries are signed by their author (signatures.ts), but an ML-DSA signature is too
// large and too slow for every keystroke. A live edit therefore proves only that it was made with
// the write key. Writers check that with a MAC. Readers must be able to check it without being able
// to forge it, so they get the public half of an Ed25519 key that is derived from the write key.
// That check is the only part of documents that is not post-quantum.
//
// Each rotation of the keys starts a new epoch. Its keys are encrypted in one *envelope* for each
// member's *slot* in the roster. A *live* edit is relayed to the other clients at once, before it
// is stored.

import { concat, equalBytes, utf8 } from '../../core/base/bytes.ts'
import { lazy } from '../../core/base/promises.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import * as hpke from '../../core/crypto/hpke.ts'
import {
  type AeadKey,
  type KemKeyPair,
  SIZES,
  type SigningKey,
  type Suite,
} from '../../core/crypto/suite.ts'
import { identityFromSeed } from '../../core/identity/keys.ts'
import { KEY_ENVELOPE_BYTES, type MemberRecord, ROLES } from '../entry.ts'
import type { DocumentRoster } from '../roster.ts'
import type { RosterSlot } from '../roster-slot.ts'

const KEY_BYTES = SIZES.aeadKey

/** Used as associated data, so that one kind of ciphertext cannot be passed off as another. */
type KeyUse = 'edit' | 'checkpoint' | 'live' | 'peer' | 'previous key' | `presence ${string}`

/** A presence is bound to its sender, so that it cannot be passed off as another peer's. */
export const presenceUse = (senderId: string): KeyUse => `presence ${senderId}`

export function deriveDocumentKey(
  { hash }: Suite,
  secret: Uint8Array,
  label: string,
): Promise<Uint8Array> {
  return hash.hmac(secret, utf8(`waypost/1 document ${label}`))
}

/**
 * The secret keys of a member or an invitation. In a password-protected document, everyone who
 * knows the password shares these keys.
 */
export interface MemberKeys {
  readonly id: Uint8Array
  readonly key: SigningKey
  readonly seed: Uint8Array
  /**
   * Authenticates the document's socket. The edge sees this key, but cannot decrypt anything with
   * it.
   */
  readonly accessKey: Uint8Array
  /**
   * Resolves to the identity's published sealing key, which an admin uses to add the identity
   * directly.
   */
  published?(): Promise<KemKeyPair>
}

/**
 * Derives a member's keys from a seed. If `identity` is given, its signing key is used instead of a
 * derived one.
 */
export async function memberKeys(
  suite: Suite,
  seed: Uint8Array,
  identity?: Pick<MemberKeys, 'id' | 'key' | 'published'>,
): Promise<MemberKeys> {
  let signer = identity
  if (signer === undefined) {
    const signingSeed = await deriveDocumentKey(suite, seed, 'signing')
    signer = await identityFromSeed(suite, signingSeed)
  }

  const accessKey = await deriveDocumentKey(suite, seed, 'access')
  return { ...signer, seed, accessKey }
}

async function deriveSealingKeys(suite: Suite, { seed }: MemberKeys): Promise<KemKeyPair> {
  const sealingSeed = await deriveDocumentKey(suite, seed, 'sealing')
  return suite.kem.keyPair(sealingSeed)
}

/** Returns the public part of a member's keys, as the roster lists it. */
export async function memberRecord(suite: Suite, member: MemberKeys): Promise<MemberRecord> {
  return {
    id: member.id,
    signingKey: member.key.publicKey,
    sealingKey: (await deriveSealingKeys(suite, member)).publicKey,
    accessHash: await suite.hash.sha256(member.accessKey),
  }
}

type Recipient = Pick<RosterSlot, 'id' | 'sealingKey' | 'role'>

/**
 * Returns the HPKE context that binds an envelope to its recipient, the recipient's role and its
 * place in the roster. `previous` is the hash of the roster entry before the one that holds the
 * envelope, so it identifies the document and the epoch.
 */
function envelopeContext({ id, role }: Recipient, previous: Uint8Array) {
  const roleCode = Uint8Array.of(ROLES.indexOf(role))
  return { info: concat([utf8('waypost/1 document keys'), previous, id, roleCode]) }
}

/** The keys that one member has for one epoch. */
export class EpochKeys {
  readonly #suite: Suite
  readonly readKey: Uint8Array
  /**
   * The write key or, for a reader, the public key that verifies live edits. It is empty for
   * earlier epochs.
   */
  readonly #roleKey: Uint8Array
  /**
   * True if these keys were issued to a writer or an admin. When a member's role changes, the
   * roster shows the new role before the new keys are opened, so the two can differ for a moment.
   */
  readonly #isWriter: boolean
  readonly #cipher: AeadKey
  readonly #macKey = lazy(async () => {
    const key = await deriveDocumentKey(this.#suite, this.#roleKey, 'live mac')
    return this.#suite.aead.key(key)
  })
  readonly #signingKey = lazy(async () => {
    const seed = await deriveDocumentKey(this.#suite, this.#roleKey, 'live signing')
    // WebKitGTK refuses a seed that begins with a zero byte (2026-12, https://webkit.org/b/307095).
    return this.#suite.ed25519.signingKey(seed.fill(1, 0, 1))
  })

  /**
   * `secret` is the read key, followed by the write key if `isWriter` is set, and by the public key
   * for live edits if it is not.
   */
  static async from(
    suite: Suite,
    secret: Uint8Array,
    { isWriter }: { isWriter: boolean },
  ): Promise<EpochKeys> {
    const readKey = secret.slice(0, KEY_BYTES)
    const contentKey = await deriveDocumentKey(suite, readKey, 'content')
    const cipher = await suite.aead.key(contentKey)

    return new EpochKeys(suite, secret, isWriter, cipher)
  }

  private constructor(suite: Suite, secret: Uint8Array, isWriter: boolean, cipher: AeadKey) {
    this.#suite = suite
    this.readKey = secret.slice(0, KEY_BYTES)
    this.#roleKey = secret.slice(KEY_BYTES)
    this.#isWriter = isWriter
    this.#cipher = cipher
  }

  async seal(
    use: KeyUse,
    plaintext: Uint8Array,
    nonce = this.#suite.random(SIZES.nonce),
  ): Promise<Uint8Array> {
    const ciphertext = await this.#cipher.seal(nonce, utf8(use), plaintext)
    return concat([nonce, ciphertext])
  }

  /** Resolves to undefined if the ciphertext is forged or was sealed for a different use. */
  async open(use: KeyUse, sealed: Uint8Array): Promise<Uint8Array | undefined> {
    if (sealed.length < SIZES.nonce + SIZES.tag) {
      return undefined
    }

    const nonce = sealed.slice(0, SIZES.nonce)
    const ciphertext = sealed.slice(SIZES.nonce)
    return this.#cipher.open(nonce, utf8(use), ciphertext)
  }

  /**
   * Encrypts a live edit, and adds a MAC for writers and, if `hasReaders` is set, a signature for
   * readers. The signature covers the ciphertext, so that it tells the edge nothing about the edit.
   */
  async sealLive(update: Uint8Array, hasReaders: boolean): Promise<Uint8Array> {
    const nonce = this.#suite.random(SIZES.nonce)
    const [sealed, mac] = await Promise.all([
      this.seal('live', update, nonce),
      this.#macKey().then((key) => key.seal(nonce, update, NO_BYTES)),
    ])

    let signature: Uint8Array = NO_BYTES
    if (hasReaders) {
      const signer = await this.#signingKey()
      signature = await signer.sign(sealed)
    }

    return concat([Uint8Array.of(signature.length), signature, sealed, mac])
  }

  /** Resolves to undefined unless the live edit was made with this epoch's write key. */
  async openLive(frame: Uint8Array): Promise<Uint8Array | undefined> {
    const signatureBytes = frame[0] ?? 0
    const signature = frame.subarray(1, 1 + signatureBytes)
    const sealed = frame.subarray(1 + signature.length, -SIZES.tag)
    const mac = frame.slice(-SIZES.tag)

    const update = await this.open('live', sealed)
    if (update === undefined) {
      return undefined
    }

    // A writer checks the MAC. That is an AEAD tag over an empty plaintext, with the edit as its
    // associated data.
    if (this.#isWriter) {
      const macKey = await this.#macKey()
      const opened = await macKey.open(sealed.slice(0, SIZES.nonce), update, mac)
      return opened === undefined ? undefined : update
    }

    // A reader checks the signature. A malformed signature or key makes some platforms throw.
    const { ed25519 } = this.#suite
    const isSigned = await ed25519.verify(this.#roleKey, signature, sealed).catch(() => false)
    return isSigned ? update : undefined
  }

  /**
   * Encrypts the keys for a member, in the roster entry that follows the one with the hash
   * `previous`. If the member's public key is invalid, the result is all zeros rather than an
   * error, so that such a member cannot prevent the key rotation that removes someone else.
   */
  async envelopeFor(recipient: Recipient, previous: Uint8Array): Promise<Uint8Array> {
    const { role, sealingKey } = recipient

    // A reader must not get the write key, only the public key that verifies live edits.
    const needsPublicKey = role === 'read' && this.#isWriter
    const roleKey = needsPublicKey ? (await this.#signingKey()).publicKey : this.#roleKey
    const secret = concat([this.readKey, roleKey])

    const context = envelopeContext(recipient, previous)
    const envelope = await hpke.seal(this.#suite, sealingKey, secret, context)

    return envelope ?? new Uint8Array(KEY_ENVELOPE_BYTES)
  }
}

/**
 * Decrypts the keys of every epoch that a slot can access, indexed by epoch. Each epoch's read key
 * decrypts the read key of the epoch before it.
 */
export async function openEpochs(
  suite: Suite,
  roster: DocumentRoster,
  slot: RosterSlot,
  member: MemberKeys,
): Promise<EpochKeys[]> {
  const epochs: EpochKeys[] = []
  const newest = slot.envelope?.epoch ?? 0
  let secret = await openSecret(suite, roster, slot, member)

  for (let epoch = newest; secret !== undefined; epoch--) {
    // Only the newest secret comes from an envelope. The earlier ones are read keys alone.
    const isWriter = epoch === newest && slot.role !== 'read'
    const keys = await EpochKeys.from(suite, secret, { isWriter })
    epochs[epoch] = keys
    secret = await keys.open('previous key', roster.epochs[epoch]?.previousKey ?? NO_BYTES)
  }

  return epochs
}

/** Opens the slot's envelope. The creator has none at first, and derives the keys instead. */
async function openSecret(
  suite: Suite,
  roster: DocumentRoster,
  slot: RosterSlot,
  member: MemberKeys,
) {
  const { envelope, sealingKey } = slot
  if (envelope === undefined) {
    const derivations = ['read', 'write'].map((label) =>
      deriveDocumentKey(suite, member.seed, label),
    )
    return concat(await Promise.all(derivations))
  }

  const sealed = roster.envelopeAt(envelope)
  if (sealed === undefined) {
    return undefined
  }

  // Normally the envelope is encrypted for the key that we derive for this document. An admin who
  // adds us directly cannot know that key, and uses the one that our identity has published
  // instead.
  const derived = await deriveSealingKeys(suite, member)
  const keys = equalBytes(derived.publicKey, sealingKey) ? derived : await member.published?.()
  if (keys === undefined) {
    return undefined
  }

  const context = envelopeContext(slot, roster.hashAt(envelope.version))
  return hpke.open(suite, keys, sealed, context)
}
