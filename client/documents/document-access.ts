// Derives a document's id and keys from its name, its password or its URL.
//
// The result is called the document's *access*. In it, `self` holds this member's keys, and
// `former` those of the identities that this one has replaced. `creation` is set if this client can
// create the document in case it does not exist yet.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { deriveDocumentKey, memberKeys } from '../../protocol/documents/crypto/keys.ts'
import type { PasswordScope } from '../../protocol/documents/crypto/password.ts'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/signatures.ts'
import { type FeatureHost, loadCode } from '../core/index.ts'
import { getReplacement, type Identity } from '../core/internals.ts'
import type { DocumentAccess } from './access-types.ts'
import type { DocumentUrl } from './document-url.ts'
import { findSeed, saveSeed } from './password-seeds.ts'

/**
 * Derives a private document's id and keys from a label. Every device of the identity gets the same
 * result, even offline.
 */
export async function privateAccess(host: FeatureHost, label: string): Promise<DocumentAccess> {
  // The catalogue, which lists the user's documents, has a fixed salt that the edge recognises.
  const salt = label === 'catalogue' ? CATALOGUE_SALT : await host.self.secret(label)
  const id = await documentId(host.suite.hash, host.self.bytes, salt)
  const access = await urlAccess(host, { id })

  return { ...access, creation: { salt, role: 'admin' } }
}

/** Derives this identity's keys for a document, and those of the URL's invitation if it has one. */
export async function urlAccess(
  host: FeatureHost,
  { id, seed }: DocumentUrl,
): Promise<DocumentAccess> {
  const former = await Promise.all(
    getReplacement(host).former.map((identity) => deriveMemberKeys(host, id, identity)),
  )
  const self = await deriveMemberKeys(host, id)

  if (seed === undefined) {
    return { id, self, former }
  }

  return { id, self, former, invitation: await memberKeys(host.suite, seed) }
}

/** Derives the keys that an identity has in a document. The default is this client's identity. */
export async function deriveMemberKeys(host: FeatureHost, id: Uint8Array, identity?: Identity) {
  const self = identity ? getReplacement(host).selfAs(identity) : host.self
  return memberKeys(host.suite, await self.secret(`member ${toBase64url(id)}`), {
    id: self.bytes,
    key: self.key,
    published: async () => {
      const users = await loadCode(() => import('../users/index.ts'))
      return users.deriveUserSealingKeys(host, identity)
    },
  })
}

/** Derives the id and the keys that all users of a password share. */
export async function sharedAccess(
  { suite }: FeatureHost,
  seed: Uint8Array,
): Promise<DocumentAccess> {
  const [self, salt] = await Promise.all([
    memberKeys(suite, seed),
    deriveDocumentKey(suite, seed, 'salt'),
  ])

  return {
    id: await documentId(suite.hash, self.id, salt),
    self,
    creation: { salt, role: 'write' },
  }
}

/** Resolves to the secret from which all users of a password derive the document's keys. */
export async function derivePasswordSeed(
  { waypost, storage, suite, self, report }: FeatureHost,
  scope: PasswordScope,
  password: string,
): Promise<Uint8Array> {
  const store = { storage, suite, network: self.network }
  const seed = await findSeed(waypost, store, { scope, password })
  saveSeed(store, { scope, password }, seed).catch(report.failure('caching the key of a password'))

  return seed
}
