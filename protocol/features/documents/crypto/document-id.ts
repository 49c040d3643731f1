// A document's id is a hash of its creator's id and a salt, so nobody else can create it.

import { utf8 } from '../../../core/base/formats/bytes.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import type { Hash } from '../../../core/crypto/suite.ts'

export function documentId(hash: Hash, creator: Uint8Array, salt: Uint8Array): Promise<Uint8Array> {
  return hash.sha256(utf8('waypost/1 document id'), creator, salt)
}

/**
 * An identity's catalogue, which lists its documents, is the one document with a fixed salt. The
 * edge can therefore recognise it, and admit its owner even if the owner's token restricts
 * documents.
 */
export const CATALOGUE_SALT = new Uint8Array(32)

export async function deriveCatalogueId(hash: Hash, owner: Uint8Array): Promise<string> {
  return toBase64url(await documentId(hash, owner, CATALOGUE_SALT))
}
