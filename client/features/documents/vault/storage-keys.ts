// The keys under which a device stores its documents.

import { BoundedMap } from '../../../../protocol/core/base/containers/bounded-map.ts'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { type Lazy, lazy } from '../../../../protocol/core/base/promises.ts'
import type { Hash } from '../../../../protocol/core/crypto/suite.ts'
import { passwordSeed } from '../../../../protocol/features/documents/crypto/password.ts'
import {
  type BaseWaypost,
  oncePer,
  QUEUED_FILES_FOLDER,
  requireSubtle,
  UNSENT_EDITS_FOLDER,
  UNSENT_POSTS_FOLDER,
} from '../../../host/index.ts'
import type { DocumentTarget } from './document-url.ts'

/** Key prefixes that are followed by a document's id. */
const BY_DOCUMENT_ID = {
  /** The checkpoint and the later entries, and the records `role` and `synced`. */
  log: 'log/',

  pending: UNSENT_EDITS_FOLDER,
  posts: UNSENT_POSTS_FOLDER,

  /** The newest page of each feed. */
  feeds: 'feeds/',

  /** The entries by their index, and under `confirmed` the hash of the newest confirmed one. */
  acl: 'roster/',

  /** Notes that wait to be merged into the catalogue, such as that the document was opened. */
  opened: 'opened/',

  /** The date on which the edge last answered this device about the document. */
  checked: 'checked/',

  /** Marks a deleted document, so that opening its name does not create it again. */
  deleted: 'deleted/',
} as const

export const FOLDERS = {
  ...BY_DOCUMENT_ID,

  /** See `toShortcutKey`. */
  shortcut: 'shortcut/',

  /** Followed by a room's name. It holds the id and the key of that room's document. */
  roomKey: 'roomKey/',

  /**
   * Followed by a peer id. Marks an identity whose catalogue shows that it has replaced another.
   */
  successor: 'successor/',
} as const

/** The queue of a document's files that wait for their upload, in the storage of `attachments`. */
export const queueFolder = (documentId: string) => `${QUEUED_FILES_FOLDER}${documentId}/`

/** The value of a key that matters only because it exists. */
export const MARK = Uint8Array.of(1)

/**
 * A *shortcut* holds the id of the document to which a target has led. Deriving that id takes the
 * post-quantum cryptography, which a page has not loaded when it looks for its stored copy.
 *
 * The key includes the identity, because a name may lead to another document once that has been
 * replaced. It has the password's seed, because a fast hash of the password could be guessed.
 */
export async function toShortcutKey(
  hash: Hash,
  identityId: string,
  { name, url, room }: DocumentTarget,
  passwordSeed: Uint8Array | undefined,
): Promise<string> {
  const secrets = [url?.id, passwordSeed].map((bytes) => bytes && toBase64url(bytes))
  const text = JSON.stringify([identityId, name, room, ...secrets])

  return FOLDERS.shortcut + toBase64url(await hash.sha256(utf8(text)))
}

const SEEDS_IN_MEMORY_MAX = 256

const getSeeds = oncePer(
  (_: BaseWaypost) => new BoundedMap<string, Lazy<Uint8Array>>(SEEDS_IN_MEMORY_MAX),
)

/** Stretching a guessable password is slow on purpose, so a client does it only once. */
export async function derivePasswordSeed(
  waypost: BaseWaypost,
  network: string,
  { room, password }: DocumentTarget,
): Promise<Uint8Array | undefined> {
  if (room === undefined || password === undefined) {
    return undefined
  }

  const seeds = getSeeds(waypost)
  const key = JSON.stringify([network, room, password])
  const derive = () => passwordSeed(requireSubtle('document passwords'), network, room, password)
  const getSeed = seeds.get(key) ?? lazy(derive)
  seeds.set(key, getSeed)

  return getSeed()
}
