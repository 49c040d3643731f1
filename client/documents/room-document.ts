// Finds the id and the keys of a room's document. They come from the room's password if it has one.
// Otherwise we ask the edge, which passes the request on to the application's server.
//
// The server answers with a *grant*: the document's id, the user's role, and a secret seed. All
// users with the same role get the same seed, and so derive the same keys. They are one member of
// the document, called a *group*. The server replaces the seeds after a user has lost access.

import { utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { memberKeys } from '../../protocol/documents/crypto/member-keys.ts'
import {
  GROUP_ROLES,
  type RoomKey as Grant,
  type RoomKeyRequest,
} from '../../protocol/documents/room-key.ts'
import { responseError } from '../core/index.ts'
import { parseEdgeError } from '../core/internals.ts'
import type { DocumentAccess, GroupKeys } from './access-types.ts'
import { derivePasswordAccess } from './document-access.ts'
import type { OpenDocuments } from './open-documents.ts'
import { problemError } from './problems.ts'
import { FOLDERS } from './storage-keys.ts'

const toBytes = (text: string) => fromBase64url(text) ?? NO_BYTES
/** Returns undefined if the text is not JSON. */
const parseJson = (text: string): unknown => unlessThrown(() => JSON.parse(text))

/** Needs the edge only if the room has no password, and this device has no grant yet. */
export async function findRoomAccess(
  documents: OpenDocuments,
  room: NonNullable<DocumentAccess['room']>,
  passwordSeed: Uint8Array | undefined,
): Promise<DocumentAccess> {
  if (passwordSeed !== undefined) {
    const access = await derivePasswordAccess(documents.host, passwordSeed)
    return { ...access, room }
  }

  let grant = await readStoredGrant(documents, room.name)

  // If the stored grant's document has been deleted, the room may have a new one.
  if (grant === undefined || (await documents.erasures.hasErased(grant.id))) {
    grant = await fetchGrant(documents, room.name, {})
  }

  const groupKeys = await deriveGroupKeys(documents, room.name, grant)
  return { id: toBytes(grant.id), room, ...groupKeys }
}

/** Derives the group's keys. `renew` fetches new ones once the edge no longer accepts these. */
async function deriveGroupKeys(
  documents: OpenDocuments,
  room: string,
  { id, seed: groupSeed, role, generation }: Grant,
): Promise<GroupKeys> {
  const renew = async () => {
    // We say which grant the edge has denied. Its `generation` names the seed without revealing it.
    const next = await fetchGrant(documents, room, { denied: { role, generation } })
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

    return deriveGroupKeys(documents, room, next)
  }

  const sharedKeys = await memberKeys(documents.host.suite, toBytes(groupSeed))
  return { self: sharedKeys, group: { role, renew } }
}

async function readStoredGrant({ host }: OpenDocuments, room: string): Promise<Grant | undefined> {
  const stored = await host.storage.get(storageKeyFor(room))
  return stored && parseGrant(new TextDecoder().decode(stored))
}

/** Requests the current grant, and stores it on this device. */
async function fetchGrant(
  { host, edge }: OpenDocuments,
  room: string,
  request: RoomKeyRequest,
): Promise<Grant> {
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
      { hint: 'Give the room a `password`, or add logins to your app.' },
    )
  }

  if (!response.ok) {
    throw responseError(edge.url, response.status, text)
  }

  const grant = parseGrant(text)
  if (grant === undefined) {
    throw new WaypostError('edge-unreachable', "the edge's answer is not the key of a document", {
      hint: 'Check that no proxy changes the responses of the edge.',
    })
  }

  // Without the stored grant, the next page load has to ask again.
  await host.storage
    .commit(new Map([[storageKeyFor(room), utf8(text)]]))
    .catch(host.report.failure("storing a room's key"))
  return grant
}

/** Grants are stored by the room's name, not by document id, as in `roomKey/of lobby`. */
const storageKeyFor = (room: string) => `${FOLDERS.roomKey}of ${encodeURIComponent(room)}`

function parseGrant(text: string): Grant | undefined {
  const grant = parseJson(text) as Grant | undefined
  const hasHashLength = (value: unknown) =>
    typeof value === 'string' && toBytes(value).length === SIZES.hash
  const hasValidRole = GROUP_ROLES.some((role) => role === grant?.role)
  const isValid = hasValidRole && [grant?.id, grant?.seed, grant?.generation].every(hasHashLength)

  return isValid ? grant : undefined
}
