// Derives a document's *access*, which is its id together with the keys that open it.
//
// A member derives its keys for each document from its identity and the document's id. The users of
// a room with a password instead all derive the same keys from the password.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { deriveDocumentKey } from '../../protocol/documents/crypto/derive-key.ts'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/document-id.ts'
import { type MemberKeys, memberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import { type FeatureHost, loadCode } from '../core/index.ts'
import { getReplacement, type Identity } from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import type { DocumentUrl } from './document-url.ts'
import { loadOrDeriveSeed, type RoomPassword, saveSeed } from './password-seeds.ts'

/**
 * Derives the access to a document that this identity creates. The label, such as `name notes`,
 * determines its id, so every device of the identity finds the same document, even offline.
 */
export async function derivePrivateAccess(
  host: FeatureHost,
  label: string,
): Promise<DocumentAccess> {
  // The catalogue, which lists the user's documents, has a fixed salt that the edge recognises.
  const salt = label === 'catalogue' ? CATALOGUE_SALT : await host.self.secret(label)
  const id = await documentId(host.suite.hash, host.self.bytes, salt)
  const access = await deriveMemberAccess(host, { id })

  // With `creation`, this client creates the document if it does not exist yet.
  return { ...access, creation: { salt, role: 'admin' } }
}

/** Derives the access to a document whose id we know, and the keys of an invitation to it. */
export async function deriveMemberAccess(
  host: FeatureHost,
  { id, invitationSeed }: DocumentUrl,
): Promise<DocumentAccess> {
  // If the user has replaced their identity, an earlier one may still be the member.
  const formerIdentities = getReplacement(host).former
  const formerKeys = await Promise.all(
    formerIdentities.map((identity) => deriveMemberKeys(host, id, identity)),
  )
  const access = { id, self: await deriveMemberKeys(host, id), former: formerKeys }

  if (invitationSeed === undefined) {
    return access
  }

  return { ...access, invitation: await memberKeys(host.suite, invitationSeed) }
}

/** Derives the keys that this client's identity, or another of the user's, has in a document. */
export async function deriveMemberKeys(
  host: FeatureHost,
  id: Uint8Array,
  otherIdentity?: Identity,
): Promise<MemberKeys> {
  const owner = otherIdentity ? getReplacement(host).selfAs(otherIdentity) : host.self
  const memberSeed = await owner.secret(`member ${toBase64url(id)}`)

  // An admin who adds the user without an invitation cannot know the keys from `memberSeed`, and
  // encrypts for the key that the identity has published in the user directory instead.
  const loadPublishedKeyPair = async () => {
    const users = await loadCode(() => import('../users/index.ts'))
    return users.deriveSealingKeyPair(host, otherIdentity)
  }

  // A member signs with its identity's own key.
  const signer = { id: owner.bytes, key: owner.key, loadPublishedKeyPair }
  return memberKeys(host.suite, memberSeed, signer)
}

/** Derives the access that all users of a password share, from `derivePasswordSeed`'s result. */
export async function derivePasswordAccess(
  { suite }: FeatureHost,
  passwordSeed: Uint8Array,
): Promise<DocumentAccess> {
  const [sharedKeys, salt] = await Promise.all([
    memberKeys(suite, passwordSeed),
    deriveDocumentKey(suite, passwordSeed, 'salt'),
  ])

  return {
    id: await documentId(suite.hash, sharedKeys.id, salt),
    self: sharedKeys,
    creation: { salt, role: 'write' },
  }
}

/** Stretches a password into a secret. That is slow on purpose, so the result is cached. */
export async function derivePasswordSeed(
  { waypost, storage, suite, self, report }: FeatureHost,
  roomPassword: RoomPassword,
): Promise<Uint8Array> {
  const store = { storage, suite, network: self.network }
  const seed = await loadOrDeriveSeed(waypost, store, roomPassword)

  // This does nothing if the seed is stored already, or must not be stored.
  saveSeed(store, roomPassword, seed).catch(report.failure('caching the key of a password'))

  return seed
}
