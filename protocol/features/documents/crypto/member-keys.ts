// Derives the keys that belong to one member of a document. The member signs its entries with one,
// authenticates its socket with another, and opens its envelopes with the third.

import { utf8 } from '../../../core/base/formats/bytes.ts'
import type { KemKeyPair, SigningKey, Suite } from '../../../core/crypto/suite.ts'
import { identityFromSeed } from '../../../core/identity/keys.ts'
import type { MemberRecord } from '../entry.ts'

/** Derives independent keys for a document's different purposes from one secret. */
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
  /** Signs the member's entries. */
  readonly key: SigningKey
  /** The access key and the sealing key are derived from this. */
  readonly seed: Uint8Array
  /**
   * Authenticates the document's socket. The edge sees this key, but cannot decrypt anything with
   * it.
   */
  readonly accessKey: Uint8Array
  /**
   * Resolves to the key pair whose public half the identity has published. An admin who adds the
   * identity without an invitation uses that as its sealing key.
   */
  loadPublishedKeyPair?(): Promise<KemKeyPair>
}

/**
 * Derives a member's keys from a seed. If `identity` is given, its signing key is used instead of a
 * derived one.
 */
export async function memberKeys(
  suite: Suite,
  seed: Uint8Array,
  identity?: Pick<MemberKeys, 'id' | 'key' | 'loadPublishedKeyPair'>,
): Promise<MemberKeys> {
  let signer = identity
  if (signer === undefined) {
    const signingSeed = await deriveDocumentKey(suite, seed, 'signing')
    signer = await identityFromSeed(suite, signingSeed)
  }

  const accessKey = await deriveDocumentKey(suite, seed, 'access')
  return { ...signer, seed, accessKey }
}

/** Derives the key pair to which the member's envelopes are encrypted. */
export async function deriveSealingKeys(suite: Suite, { seed }: MemberKeys): Promise<KemKeyPair> {
  const sealingSeed = await deriveDocumentKey(suite, seed, 'sealing')
  return suite.kem.keyPair(sealingSeed)
}

/** Returns the public part of a member's keys, as the ACL lists it. */
export async function memberRecord(suite: Suite, member: MemberKeys): Promise<MemberRecord> {
  return {
    id: member.id,
    signingKey: member.key.publicKey,
    sealingKey: (await deriveSealingKeys(suite, member)).publicKey,
    accessHash: await suite.hash.sha256(member.accessKey),
  }
}
