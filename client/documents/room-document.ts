// Finds the id and the keys of a room's document. They come from the room's password if it has one,
// and otherwise from the application's server, which room-admin.ts implements.
//
// The server gives all users with the same role the same key, so the document's list of members has
// one entry for all of them, called a *group*. The server replaces that key after a user has lost
// access.

import { equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { memberKeys } from '../../protocol/documents/crypto/keys.ts'
import {
  GROUP_ROLES,
  type RoomKey,
  type RoomKeyRequest,
} from '../../protocol/documents/room-key.ts'
import { responseError } from '../core/index.ts'
import { parseEdgeError } from '../core/internals.ts'
import type { DocumentAccess, GroupAccess } from './access-types.ts'
import { sharedAccess } from './document-access.ts'
import type { OpenDocuments } from './open-documents.ts'
import { problemError } from './problems.ts'
import { FOLDERS } from './storage-keys.ts'

/** What the caller already knows about the document. */
interface KnownDetails {
  /** The id in the document's URL. */
  readonly id?: Uint8Array | undefined
  /** The seed of the room's password. */
  readonly seed?: Uint8Array | undefined
}

const toBytes = (text: string) => fromBase64url(text) ?? NO_BYTES
const parseJson = (text: string): unknown => unlessThrown(() => JSON.parse(text))

/** Needs the edge only if the room has no password, and this device has no key yet. */
export async function roomAccess(
  documents: OpenDocuments,
  room: NonNullable<DocumentAccess['room']>,
  { id, seed }: KnownDetails,
): Promise<DocumentAccess> {
  if (seed !== undefined) {
    const access = await sharedAccess(documents.host, seed)
    return { ...access, room }
  }

  let key = await readStoredKey(documents, room.name)

  // If the stored key's document has been deleted, the room may have a new one, so we ask the
  // server. A caller that passes an id wants that particular document, and keeps the stored key.
  if (key !== undefined && id === undefined && (await documents.hasErased(key.id))) {
    key = undefined
  }

  key ??= await fetchKey(documents, room.name, {})

  if (id !== undefined && !equalBytes(id, toBytes(key.id))) {
    throw new WaypostError(
      'not-allowed',
      `this storedCopy has no key for that document of the room`,
      {
        hint: "Open it with the room's password.",
      },
    )
  }

  const { self, group } = await deriveGroupAccess(documents, room.name, key)
  return { id: toBytes(key.id), room, self, group }
}

/** Derives the group's keys. `renew` fetches new ones once the edge no longer accepts these. */
async function deriveGroupAccess(
  documents: OpenDocuments,
  room: string,
  { id, seed, role, generation }: RoomKey,
): ReturnType<GroupAccess['renew']> {
  const renew = async () => {
    const next = await fetchKey(documents, room, { denied: { role, generation } })
    if (next.id !== id) {
      throw new WaypostError(
        'identity-conflict',
        "the application's server has a new identity, so the room has a new document",
        {
          reason: 'identity-replaced',
          hint: 'Open it again, and pass this `doc` to keep the content.',
        },
      )
    }

    return deriveGroupAccess(documents, room, next)
  }

  const self = await memberKeys(documents.host.suite, toBytes(seed))
  return { self, group: { role, renew } }
}

async function readStoredKey({ host }: OpenDocuments, room: string): Promise<RoomKey | undefined> {
  const stored = await host.storage.get(storageKeyFor(room))
  return stored && parseKey(new TextDecoder().decode(stored))
}

/** Asks the application's server for the current key, and stores it on this device. */
async function fetchKey(
  { host, edge }: OpenDocuments,
  room: string,
  request: RoomKeyRequest,
): Promise<RoomKey> {
  const path = `v1/rooms/${encodeURIComponent(room)}/document`
  const response = await edge.fetch(path, { method: 'POST', room, body: JSON.stringify(request) })
  const text = await response.text().catch(() => '') // A truncated body is reported below.

  const { code } = parseEdgeError(parseJson(text))
  if (code === 'deleted') {
    throw problemError(code)
  }

  if (code === 'open-edge') {
    throw new WaypostError(
      'not-allowed',
      `the room '${room}' has no document, because it has neither a password nor tokens`,
      { hint: 'Join it with a `password`, or add logins to your app.' },
    )
  }

  if (!response.ok) {
    throw responseError(edge.url, response.status, text)
  }

  const key = parseKey(text)
  if (key === undefined) {
    throw new WaypostError('edge-unreachable', "the edge's answer is not the key of a document")
  }

  // Without the stored key, the next page load has to ask again.
  await host.storage
    .commit(new Map([[storageKeyFor(room), utf8(text)]]))
    .catch(host.report.failure("storing a room's key"))
  return key
}

const storageKeyFor = (room: string) => `${FOLDERS.roomKey}of ${encodeURIComponent(room)}`

function parseKey(text: string): RoomKey | undefined {
  const key = parseJson(text) as RoomKey | undefined
  const isHash = (value: unknown) =>
    typeof value === 'string' && toBytes(value).length === SIZES.hash
  const hasValidRole = GROUP_ROLES.some((role) => role === key?.role)
  const isValid = hasValidRole && [key?.id, key?.seed, key?.generation].every(isHash)

  return isValid ? key : undefined
}
