// Derives the id and the keys of a document from its name, its password, or a link.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { deriveDocumentKey, memberKeys, passwordSeed } from '../../protocol/documents/crypto/keys.ts'
import { documentId } from '../../protocol/documents/crypto/signatures.ts'
import type { FeatureHost } from '../core/index.ts'
import type { DocumentLink } from './document-link.ts'
import type { DocumentAccess } from './membership.ts'

/** All devices of an identity derive the same document from a label, without a network. */
export async function ownAccess(host: FeatureHost, label: string): Promise<DocumentAccess> {
  const salt = await host.secret(label)
  const id = await documentId(host.suite.hash, host.self.bytes, salt)
  return { ...(await linkAccess(host, { id })), creation: { salt, role: 'admin' } }
}

export async function linkAccess(host: FeatureHost, { id, seed }: DocumentLink): Promise<DocumentAccess> {
  const { suite, self } = host
  const own = await memberKeys(suite, await host.secret(`member ${toBase64url(id)}`), {
    id: self.bytes,
    key: self.key,
  })
  return { id, self: own, ...(seed && { invitation: await memberKeys(suite, seed) }) }
}

export async function sharedAccess({ suite }: FeatureHost, seed: Uint8Array): Promise<DocumentAccess> {
  const [self, salt] = await Promise.all([memberKeys(suite, seed), deriveDocumentKey(suite, seed, 'salt')])
  return { id: await documentId(suite.hash, self.id, salt), self, creation: { salt, role: 'write' } }
}

/** The slow hash runs once on each device. The identity's storage keeps its result. */
export async function seedOfPassword(host: FeatureHost, name: string, password: string): Promise<Uint8Array> {
  const { storage, suite, network } = host
  const key = `passwords/${toBase64url(await suite.hash.sha256(utf8(JSON.stringify([name, password]))))}`
  const stored = await storage.get(key)
  if (stored !== undefined) return stored
  const seed = await passwordSeed(crypto.subtle as unknown as Subtle, network, name, password)
  storage.commit(new Map([[key, seed]])).catch(() => {}) // Then the next opening derives it again.
  return seed
}
