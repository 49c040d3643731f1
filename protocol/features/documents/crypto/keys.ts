// Encrypts a document's content with the keys of an epoch, and puts those keys into envelopes.
//
// The content of an envelope is the member's secret: the read key, followed by the write key or,
// for a reader, by the public key with which it verifies that a live edit is a writer's.

import { concat, equalBytes, utf8 } from '../../../core/base/formats/bytes.ts'
import { NO_BYTES } from '../../../core/base/units.ts'
import * as hpke from '../../../core/crypto/hpke.ts'
import { type AeadKey, SIZES, type Suite } from '../../../core/crypto/suite.ts'
import type { DocumentAcl } from '../acl.ts'
import type { AclSlot } from '../acl-slot.ts'
import { type DocumentRole, KEY_ENVELOPE_BYTES, ROLES } from '../entry.ts'
import { joinLiveFrame, splitLiveFrame, WriteKeyProofs } from './live-edits.ts'
import { deriveDocumentKey, deriveSealingKeys, type MemberKeys } from './member-keys.ts'

const KEY_BYTES = SIZES.aeadKey

/** Used as associated data, so that one kind of ciphertext cannot be passed off as another. */
type KeyUse =
  | 'edit'
  | 'checkpoint'
  /** An edit that the edge relays to the other clients at once, before it is stored. */
  | 'live'
  /** An update that goes straight to another member, and not through the document's socket. */
  | 'peer'
  | 'previous key'
  | `presence ${string}`
  | `post ${string}`

/** A presence is bound to its sender, so that it cannot be passed off as another peer's. */
export const presenceUse = (senderId: string): KeyUse => `presence ${senderId}`

interface Recipient {
  readonly id: Uint8Array
  readonly sealingKey: Uint8Array
  readonly role: DocumentRole
}

/**
 * Returns the HPKE context that binds an envelope to its recipient and the recipient's role. The
 * hash of the preceding ACL entry also binds it to one document and epoch.
 */
function envelopeContext({ id, role }: Recipient, previousEntryHash: Uint8Array) {
  const roleCode = Uint8Array.of(ROLES.indexOf(role))
  return { info: concat([utf8('waypost/1 document keys'), previousEntryHash, id, roleCode]) }
}

type WriteAccess =
  | { readonly kind: 'writer'; readonly writeKey: Uint8Array }
  /** In past epochs every member is a reader. Nobody edits there, so `verifyKey` is empty. */
  | { readonly kind: 'reader'; readonly verifyKey: Uint8Array }

/** The keys that one member has for one epoch. */
export class EpochKeys {
  readonly #suite: Suite
  readonly readKey: Uint8Array
  readonly #cipher: AeadKey
  readonly #access: WriteAccess
  readonly #proofs: WriteKeyProofs

  /** Splits a member's secret into its keys. The secret of a past epoch is only the read key. */
  static async from(
    suite: Suite,
    secret: Uint8Array,
    { isWriter }: { isWriter: boolean },
  ): Promise<EpochKeys> {
    const readKey = secret.slice(0, KEY_BYTES)
    const rest = secret.slice(KEY_BYTES)
    const access: WriteAccess = isWriter
      ? { kind: 'writer', writeKey: rest }
      : { kind: 'reader', verifyKey: rest }

    const contentKey = await deriveDocumentKey(suite, readKey, 'content')
    return new EpochKeys(suite, readKey, await suite.gcm.key(contentKey), access)
  }

  private constructor(suite: Suite, readKey: Uint8Array, cipher: AeadKey, access: WriteAccess) {
    this.#suite = suite
    this.readKey = readKey
    this.#cipher = cipher
    this.#access = access

    // A reader has no write key, so its verify key is only a placeholder here. Every receiver would
    // reject a proof that was made with it.
    const proofKey = access.kind === 'writer' ? access.writeKey : access.verifyKey
    this.#proofs = new WriteKeyProofs(suite, proofKey)
  }

  /** Members share the key, so nonces are random. That is safe for 2^32 messages in an epoch. */
  async seal(
    use: KeyUse,
    plaintext: Uint8Array,
    nonce = this.#suite.random(SIZES.nonce),
  ): Promise<Uint8Array> {
    const ciphertext = await this.#cipher.seal(nonce, utf8(use), plaintext)
    return concat([nonce, ciphertext])
  }

  /**
   * Gives every member the same blob for the same update, so that they can check a checkpoint
   * without downloading it. The nonce is a MAC of the update, so different updates are no more
   * likely to share one than if it were random.
   */
  async sealCheckpoint(update: Uint8Array): Promise<Uint8Array> {
    const nonceKey = await deriveDocumentKey(this.#suite, this.readKey, 'checkpoint nonce')
    const mac = await this.#suite.hash.hmac(nonceKey, update)

    return this.seal('checkpoint', update, mac.slice(0, SIZES.nonce))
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
   * Encrypts a live edit, and proves that a writer has made it (live-edits.ts): to writers with a
   * MAC and, if `hasReaders` is set, to readers with a signature.
   */
  async sealLive(update: Uint8Array, hasReaders: boolean): Promise<Uint8Array> {
    const nonce = this.#suite.random(SIZES.nonce)
    const [sealed, mac] = await Promise.all([
      this.seal('live', update, nonce),
      this.#proofs.computeMac(nonce, update),
    ])

    // The signature covers the ciphertext, so that it tells the edge nothing about the edit.
    const signature = hasReaders ? await this.#proofs.sign(sealed) : NO_BYTES
    return joinLiveFrame({ signature, sealed, mac })
  }

  /** Resolves to undefined unless the live edit was made with this epoch's write key. */
  async openLive(frame: Uint8Array): Promise<Uint8Array | undefined> {
    const { signature, sealed, mac } = splitLiveFrame(frame)
    const update = await this.open('live', sealed)
    if (update === undefined) {
      return undefined
    }

    if (this.#access.kind === 'writer') {
      const isAuthentic = await this.#proofs.verifyMac(sealed.slice(0, SIZES.nonce), update, mac)
      return isAuthentic ? update : undefined
    }

    // A malformed signature or key makes some platforms throw.
    const { ed25519 } = this.#suite
    const { verifyKey } = this.#access
    const isSigned = await ed25519.verify(verifyKey, signature, sealed).catch(() => false)
    return isSigned ? update : undefined
  }

  /**
   * Encrypts the keys for a member, in the ACL entry that follows the one with this hash. If the
   * member's public key is invalid, the result is all zeros rather than an error, so that such a
   * member cannot prevent the key rotation that removes someone else.
   */
  async envelopeFor(recipient: Recipient, previousEntryHash: Uint8Array): Promise<Uint8Array> {
    const secret = concat([this.readKey, await this.#keyForRole(recipient.role)])
    const context = envelopeContext(recipient, previousEntryHash)
    const envelope = await hpke.seal(this.#suite, recipient.sealingKey, secret, context)

    return envelope ?? new Uint8Array(KEY_ENVELOPE_BYTES)
  }

  async #keyForRole(role: DocumentRole): Promise<Uint8Array> {
    // A reader passes keys on only to its own new identity, which is a reader too.
    if (this.#access.kind === 'reader') {
      return this.#access.verifyKey
    }

    return role === 'read' ? this.#proofs.verifyKey() : this.#access.writeKey
  }
}

/**
 * Decrypts the keys of every epoch that a slot can access, indexed by epoch. Each epoch's read key
 * decrypts the read key of the epoch before it. Epochs whose keys do not decrypt are left empty.
 */
export async function openEpochs(
  suite: Suite,
  acl: DocumentAcl,
  slot: AclSlot,
  member: MemberKeys,
): Promise<EpochKeys[]> {
  const epochs: EpochKeys[] = []
  const newestEpoch = slot.envelope?.epoch ?? 0
  let secret = await openSecret(suite, acl, slot, member)

  for (let epoch = newestEpoch; secret !== undefined; epoch--) {
    // Only the newest secret comes from an envelope. The earlier ones are read keys alone.
    const isWriter = epoch === newestEpoch && slot.role !== 'read'
    const keys = await EpochKeys.from(suite, secret, { isWriter })
    epochs[epoch] = keys

    // The first epoch has no previous key, which ends the loop.
    const sealedKey = acl.epochs[epoch]?.previousKey
    secret = sealedKey && (await keys.open('previous key', sealedKey))
  }

  return epochs
}

/** Opens the slot's envelope. The creator has none at first, and derives the keys instead. */
async function openSecret(suite: Suite, acl: DocumentAcl, slot: AclSlot, member: MemberKeys) {
  const { envelope, sealingKey } = slot
  if (envelope === undefined) {
    const readKey = deriveDocumentKey(suite, member.seed, 'read')
    const writeKey = deriveDocumentKey(suite, member.seed, 'write')
    return concat(await Promise.all([readKey, writeKey]))
  }

  const sealed = acl.envelopeAt(envelope)
  if (sealed === undefined) {
    return undefined
  }

  // Normally the envelope is encrypted for the key that we derive for this document. An admin who
  // adds us directly cannot know that key, and uses the one that our identity has published
  // instead.
  const derived = await deriveSealingKeys(suite, member)
  const isForDerivedKey = equalBytes(derived.publicKey, sealingKey)
  const keyPair = isForDerivedKey ? derived : await member.loadPublishedKeyPair?.()
  if (keyPair === undefined) {
    return undefined
  }

  // `hashAt(n)` is the hash of the last of the ACL's first n entries.
  const previousEntryHash = acl.hashAt(envelope.entryIndex)
  return hpke.open(suite, keyPair, sealed, envelopeContext(slot, previousEntryHash))
}
