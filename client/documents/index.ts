// `waypost/documents`: Yjs documents that open from this device, and sync through an encrypted log at the edge.

import * as Y from 'yjs'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import type { Hash } from '../../protocol/core/crypto/suite.ts'
import { documentKeys } from '../../protocol/documents/crypto/document-keys.ts'
import type { Waypost } from '../core/api/types.ts'
import { hostOf } from '../core/features/feature-registry.ts'
import { storageBelow } from '../core/identity/storage.ts'
import { checkOptions } from '../core/options.ts'
import type { DocumentOptions, SharedDocument } from './api.ts'
import { Replica } from './replica.ts'
import { SyncedDocument } from './synced-document.ts'

export type { DocumentOptions, FieldsOptions, SharedDocument, SharedFields } from './api.ts'
export { fields } from './fields.ts'

/** Resolves with the content that this device has, without waiting for the network. */
export async function openDocument(
  waypost: Waypost,
  name: string,
  options: DocumentOptions,
): Promise<SharedDocument> {
  checkOptions('openDocument', options, ['password', 'doc', 'initial'])
  if (typeof name !== 'string' || name === '')
    throw new TypeError('openDocument: name must be a string that is not empty')
  if (typeof options?.password !== 'string' || options.password === '')
    throw new TypeError('openDocument: password must be a string that is not empty')
  const { password, doc = new Y.Doc(), initial } = options
  if (!(doc instanceof Y.Doc))
    throw new TypeError('openDocument: doc must be a Y.Doc. Is yjs installed twice?')
  const host = hostOf(waypost, 'documents')
  const keys = await documentKeys(crypto.subtle as unknown as Subtle, host.suite, {
    network: host.network,
    name,
    password,
  })
  const replica = new Replica(storageBelow(host.storage, `${keys.id}/`))
  const updates = await replica.load()
  if (initial !== undefined && updates.length === 0)
    Y.applyUpdate(doc, await initialUpdate(host.suite.hash, initial))
  host.signal.throwIfAborted()
  replica.fill(doc, updates)
  return new SyncedDocument(host, keys, replica, doc)
}

/** The Yjs client id is a hash of the content. So all devices make the same update, and the content appears once. */
async function initialUpdate(hash: Hash, initial: (doc: Y.Doc) => void): Promise<Uint8Array> {
  const updateOf = (clientID: number) => {
    const doc = Object.assign(new Y.Doc(), { clientID })
    initial(doc)
    return Y.encodeStateAsUpdate(doc)
  }
  const digest = await hash.sha256(updateOf(0))
  return updateOf(new DataView(digest.buffer, digest.byteOffset).getUint32(0))
}
