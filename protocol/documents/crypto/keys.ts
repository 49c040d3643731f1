// Derives the keys of members and epochs, and encrypts edits, checkpoints and live frames.

import { concat, equalBytes, utf8 } from '../../core/base/bytes.ts'
import { NO_BYTES } from '../../core/base/units.ts'
import { passphraseKey } from '../../core/crypto/passphrase-key.ts'
import type { Subtle } from '../../core/crypto/subtle-crypto.ts'
import { type AeadKey, type KemKeyPair, SIZES, type SigningKey, type Suite } from '../../core/crypto/suite.ts'
import { identityFromSeed } from '../../core/identity/keys.ts'
import type { MemberRecord } from '../entry.ts'
import { type DocumentRoster, KEY_ENVELOPE_BYTES, type RosterSlot } from '../roster.ts'

const KEY_BYTES = SIZES.aeadKey
const ZERO_NONCE = new Uint8Array(SIZES.nonce)

/** Used as associated data, so that one kind of ciphertext cannot be passed off as another. */
type Use = 'edit' | 'checkpoint' | 'live' | 'awareness' | 'peer' | 'previous key'

export function deriveDocumentKey({ hash }: Suite, secret: Uint8Array, label: string): Promise<Uint8Array> {
  return hash.hmac(secret, utf8(`waypost/1 document ${label}`))
}

export function passwordSeed(subtle: Subtle, network: string, name: string, password: string) {
  const salt = utf8(`waypost/1 document password${JSON.stringify([network, name])}`)
  return passphraseKey(subtle, password, salt)
}

/** The secret keys of a member or an invitation. In a password-protected document, everyone who knows the password shares these keys. */
export interface MemberKeys {
  readonly id: Uint8Array
  readonly key: SigningKey
  readonly seed: Uint8Array
  /** Authenticates the document's socket. The edge sees this key, but cannot decrypt anything with it. */
  readonly accessKey: Uint8Array
  /** Resolves to the identity's published sealing key, which an admin uses to add the identity directly. */
  published?(): Promise<KemKeyPair>
}

/** Derives a member's keys from a seed. If `identity` is given, its signing key is used instead of a derived one. */
export async function memberKeys(
  suite: Suite,
  seed: Uint8Array,
  identity?: Pick<MemberKeys, 'id' | 'key' | 'published'>,
): Promise<MemberKeys> {
  const signer = identity ?? (await identityFromSeed(suite, await deriveDocumentKey(suite, seed, 'signing')))
  return { ...signer, seed, accessKey: await deriveDocumentKey(suite, seed, 'access') }
}

const sealingKeys = async (suite: Suite, { seed }: MemberKeys) =>
  suite.kem.keyPair(await deriveDocumentKey(suite, seed, 'sealing'))

export async function memberRecord(suite: Suite, member: MemberKeys): Promise<MemberRecord> {
  return {
    id: member.id,
    signingKey: member.key.publicKey,
    sealingKey: (await sealingKeys(suite, member)).publicKey,
    accessHash: await suite.hash.sha256(member.accessKey),
  }
}

export class EpochKeys {
  readonly #suite: Suite
  /** The read key followed by the write key. For readers, the write key is all zeros. */
  readonly #secret: Uint8Array
  readonly #cipher: AeadKey
  readonly #mac: AeadKey

  static async from(suite: Suite, secret: Uint8Array): Promise<EpochKeys> {
    const cipher = await suite.aead.key(await deriveDocumentKey(suite, secret.slice(0, KEY_BYTES), 'content'))
    return new EpochKeys(suite, secret, cipher, await suite.aead.key(secret.slice(KEY_BYTES)))
  }

  private constructor(suite: Suite, secret: Uint8Array, cipher: AeadKey, mac: AeadKey) {
    this.#suite = suite
    this.#secret = secret
    this.#cipher = cipher
    this.#mac = mac
  }

  get readKey(): Uint8Array {
    return this.#secret.slice(0, KEY_BYTES)
  }

  async seal(use: Use, plaintext: Uint8Array, nonce = this.#suite.random(SIZES.nonce)): Promise<Uint8Array> {
    return concat([nonce, await this.#cipher.seal(nonce, utf8(use), plaintext)])
  }

  /** Resolves to undefined if the ciphertext is forged or was sealed for a different use. */
  async open(use: Use, sealed: Uint8Array): Promise<Uint8Array | undefined> {
    if (sealed.length < SIZES.nonce + SIZES.tag) return undefined
    return this.#cipher.open(sealed.slice(0, SIZES.nonce), utf8(use), sealed.slice(SIZES.nonce))
  }

  /**
   * Derives the nonce from the content, so that all members produce the same ciphertext and can vote on its
   * hash.
   */
  async sealCheckpoint(state: Uint8Array): Promise<Uint8Array> {
    const key = await deriveDocumentKey(this.#suite, this.readKey, 'checkpoint nonce')
    return this.seal('checkpoint', state, (await this.#suite.hash.hmac(key, state)).slice(0, SIZES.nonce))
  }

  /** Adds a MAC made with the write key, so that a reader cannot forge a live edit. */
  async sealLive(update: Uint8Array): Promise<Uint8Array> {
    const nonce = this.#suite.random(SIZES.nonce)
    return concat(
      await Promise.all([this.seal('live', update, nonce), this.#mac.seal(nonce, update, NO_BYTES)]),
    )
  }

  /** Decrypts a live edit. Only writers have the key to check its MAC, so readers skip that check. */
  async openLive(sealed: Uint8Array, isWriter: boolean): Promise<Uint8Array | undefined> {
    const update = await this.open('live', sealed.subarray(0, -SIZES.tag))
    if (update === undefined || !isWriter) return update
    return (await this.#mac.open(sealed.slice(0, SIZES.nonce), update, sealed.slice(-SIZES.tag))) && update
  }

  /**
   * Encrypts the keys for a member. If the member's public key is invalid, the result is all zeros rather than an error, so that a
   * member with an invalid key cannot prevent the key rotation that removes someone else.
   */
  async envelopeFor({ sealingKey, role }: Pick<RosterSlot, 'sealingKey' | 'role'>): Promise<Uint8Array> {
    const shared = await this.#suite.kem.encapsulate(sealingKey)
    if (shared === undefined) return new Uint8Array(KEY_ENVELOPE_BYTES)
    const secret = role === 'read' ? forReader(this.readKey) : this.#secret
    const key = await this.#suite.aead.key(shared.sharedSecret)
    return concat([shared.ciphertext, await key.seal(ZERO_NONCE, NO_BYTES, secret)])
  }
}

const forReader = (readKey: Uint8Array) => concat([readKey, new Uint8Array(KEY_BYTES)])

/**
 * Decrypts the keys of every epoch that a slot can access, indexed by epoch. Each epoch's read key decrypts the read key of the epoch
 * before it.
 */
export async function openEpochs(
  suite: Suite,
  roster: DocumentRoster,
  { envelope, sealingKey }: RosterSlot,
  member: MemberKeys,
): Promise<EpochKeys[]> {
  const epochs: EpochKeys[] = []
  let secret = envelope
    ? await openKeyEnvelope(suite, member, sealingKey, envelope.bytes)
    : concat(await Promise.all(['read', 'write'].map((use) => deriveDocumentKey(suite, member.seed, use))))
  for (let epoch = envelope?.epoch ?? 0; secret !== undefined; epoch--) {
    const keys = await EpochKeys.from(suite, secret)
    epochs[epoch] = keys
    const readKey = await keys.open('previous key', roster.epochs[epoch]?.previousKey ?? NO_BYTES)
    secret = readKey && forReader(readKey)
  }
  return epochs
}

async function openKeyEnvelope(
  suite: Suite,
  member: MemberKeys,
  sealingKey: Uint8Array,
  envelope: Uint8Array,
) {
  const own = await sealingKeys(suite, member)
  const keys = equalBytes(own.publicKey, sealingKey) ? own : await member.published?.()
  const shared = await keys?.decapsulate(envelope.slice(0, SIZES.kemCiphertext))
  return (
    shared && (await suite.aead.key(shared)).open(ZERO_NONCE, NO_BYTES, envelope.slice(SIZES.kemCiphertext))
  )
}
