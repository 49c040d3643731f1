// Derives a document's id and keys from its name, its password or its URL. A URL carries its secret
// in the fragment, which browsers never send to a server.

import { concat, utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import {
  deriveDocumentKey,
  memberKeys,
  type PasswordScope,
  passwordSeed,
} from '../../protocol/documents/crypto/keys.ts'
import { CATALOGUE_SALT, documentId } from '../../protocol/documents/crypto/signatures.ts'
import { type FeatureHost, type Identity, loadCode, subtleFor } from '../core/index.ts'
import type { DocumentAccess } from './membership.ts'

const MARK = '#waypost='
/** Longer names are shortened, to keep invite URLs easy to send. */
const NAME_LENGTH_MAX = 128

export interface DocumentUrl {
  readonly id: Uint8Array
  /** The secret of an invitation. */
  readonly seed?: Uint8Array
  /** The document's name, which an invitation carries for the guest's list. */
  readonly name?: string
  /** The room, if it is a room's document. */
  readonly room?: string | undefined
}

/** In a browser, the URL points to the current page. */
export function formatUrl({ id, seed, name = '', room }: DocumentUrl): string {
  const page = globalThis.location?.href.split('#')[0] ?? ''
  if (room !== undefined) {
    return `${page}${MARK}${toBase64url(id)}.${toBase64url(utf8(room))}`
  }

  return (
    page + MARK + toBase64url(seed ? concat([id, seed, utf8(name.slice(0, NAME_LENGTH_MAX))]) : id)
  )
}

/** Returns undefined if the text is a document name rather than a URL. */
export function parseUrl(text: string): DocumentUrl | undefined {
  // Email clients may percent-encode the equals sign.
  const token = text.replace('#waypost%3D', MARK).split(MARK)[1]
  // Reject other URLs and fragments below, instead of opening an empty document with that name.
  if (token === undefined && !/^(#|https?:\/\/)/.test(text)) return undefined
  const [first = '', second = ''] = token?.trim().split('.') ?? []
  const bytes = fromBase64url(first)
  if (bytes?.length === SIZES.hash) {
    const room = new TextDecoder().decode(fromBase64url(second))
    return room === '' ? { id: bytes } : { id: bytes, room }
  }
  if (bytes === undefined || bytes.length < 2 * SIZES.hash)
    throw new WaypostError('invalid-url', 'the document URL is incomplete', {
      hint: `Ask for the whole URL, which ends in ${MARK} followed by a long code.`,
    })
  const name = new TextDecoder().decode(bytes.subarray(2 * SIZES.hash)).slice(0, NAME_LENGTH_MAX)
  return { id: bytes.slice(0, SIZES.hash), seed: bytes.slice(SIZES.hash, 2 * SIZES.hash), name }
}

/**
 * Derives a private document's id and keys from a label. Every device of the identity gets the same
 * result, even offline.
 */
export async function privateAccess(host: FeatureHost, label: string): Promise<DocumentAccess> {
  const salt = label === 'catalogue' ? CATALOGUE_SALT : await host.secret(label)
  const id = await documentId(host.suite.hash, host.self.bytes, salt)
  return { ...(await urlAccess(host, { id })), creation: { salt, role: 'admin' } }
}

export async function urlAccess(
  host: FeatureHost,
  { id, seed }: DocumentUrl,
): Promise<DocumentAccess> {
  const former = await Promise.all(
    host.client.former.map((identity) => memberOf(host, id, identity)),
  )
  return {
    id,
    self: await memberOf(host, id),
    former,
    ...(seed && { invitation: await memberKeys(host.suite, seed) }),
  }
}

/** Derives the keys that an identity has in a document. The default is this client's identity. */
export async function memberOf(host: FeatureHost, id: Uint8Array, identity?: Identity) {
  const { self, secret } = identity ? host.client.keysOf(identity, 'documents') : host
  return memberKeys(host.suite, await secret(`member ${toBase64url(id)}`), {
    id: self.bytes,
    key: self.key,
    published: async () =>
      (await loadCode(() => import('../users/index.ts'))).sealingKeysOf(host, identity),
  })
}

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

/**
 * Derives a seed from a password. The hash is slow, so the result is cached in the identity's
 * storage.
 */
export async function seedOfPassword(
  host: FeatureHost,
  name: PasswordScope,
  password: string,
): Promise<Uint8Array> {
  const { storage, suite, network } = host
  const key = `passwords/${toBase64url(await suite.hash.sha256(utf8(JSON.stringify([name, password]))))}`
  const stored = await storage.get(key)
  if (stored !== undefined) return stored
  const seed = await passwordSeed(subtleFor('document passwords'), network, name, password)
  storage.commit(new Map([[key, seed]])).catch(host.reportFailure('caching the key of a password'))
  return seed
}
