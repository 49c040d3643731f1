// Derives a document's *access*: its id, together with the keys that open it.
//
// A member derives its keys for each document from its identity and the document's id. The users of
// a room all derive the same keys, from the room's password or from a seed that the application's
// server grants to each role.

import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { unlessThrown } from '../../../../protocol/core/base/formats/parsing.ts'
import { SIZES } from '../../../../protocol/core/crypto/suite.ts'
import { parseEdgeError, responseError } from '../../../../protocol/core/edge/error-response.ts'
import {
  CATALOGUE_SALT,
  documentId,
} from '../../../../protocol/features/documents/crypto/document-id.ts'
import {
  deriveDocumentKey,
  type MemberKeys,
  memberKeys,
} from '../../../../protocol/features/documents/crypto/member-keys.ts'
import type { DocumentRole, GroupRole } from '../../../../protocol/features/documents/entry.ts'
import { problemError } from '../../../../protocol/features/documents/problems.ts'
import {
  GROUP_ROLES,
  type RoomKey as Grant,
  type RoomKeyRequest,
} from '../../../../protocol/features/documents/room-key.ts'
import {
  type EdgeAccess,
  type FeatureHost,
  getEdges,
  getFeatureHost,
  getReplacement,
  type Identity,
  loadCode,
} from '../../../host/index.ts'
import { type DocumentTarget, type DocumentUrl, parseId } from './document-url.ts'
import { derivePasswordSeed, FOLDERS, queueFolder } from './storage-keys.ts'

export interface DocumentAccess {
  readonly id: Uint8Array

  /** The keys with which this client acts as a member. */
  readonly self: MemberKeys

  /** Set if this client may create the document, in case it does not exist yet. */
  readonly creation?: { readonly salt: Uint8Array; readonly role: DocumentRole }

  /** The keys of an invitation, with which this client can become a member. */
  readonly invitation?: MemberKeys

  /** The keys of identities that this one has replaced. If one is a member, we take its place. */
  readonly former?: readonly MemberKeys[]

  readonly room?: OwningRoom

  /** Set if this client shares `self` with the other users of its role. */
  readonly group?: GroupAccess

  readonly isCatalogue?: boolean

  /** True if this client undoes the document's deletion, instead of erasing its copy. */
  readonly wantsUndelete?: boolean
}

/** The application's room to which a document belongs. */
export interface OwningRoom {
  readonly name: string
  readonly password?: string | undefined
}

export interface GroupAccess {
  readonly role: GroupRole

  /** Asks the application's server for the current key, because the edge has denied this one. */
  renew(): Promise<GroupKeys>
}

interface GroupKeys {
  readonly self: MemberKeys
  readonly group: GroupAccess
}

/** How the user has found a document. */
export interface DocumentOrigin {
  /** The name by which the user opens it. */
  readonly name?: string
  /** The name in the invite URL that led to it. This is only for display. */
  readonly invitedTo?: string
  /** For a room with a password, the secret that was derived from it. */
  readonly seed?: Uint8Array
  /** For a room's document, the name of the room. */
  readonly room?: string
}

/** The document to which a target has led. */
export interface FoundDocument {
  readonly access: DocumentAccess
  readonly origin: DocumentOrigin

  /** True if this device has erased the document, which therefore needs no initial content. */
  readonly wasDeleted?: boolean
}

/**
 * A document's log lives on one edge, so documents always use the first, even if rooms fail over.
 */
export function getDocumentEdge(host: FeatureHost): EdgeAccess {
  return getEdges(host).configured[0] as EdgeAccess
}

// ---- private documents --------------------------------------------------------------------------

/**
 * Derives the access to a document that this identity creates. The label, such as `name notes`,
 * determines its id, so every device of the identity finds the same document, even offline.
 */
export async function derivePrivateAccess(
  host: FeatureHost,
  label: string,
): Promise<DocumentAccess> {
  // The catalogue has a fixed salt, by which the edge recognises it.
  const isCatalogue = label === 'catalogue'
  const salt = isCatalogue ? CATALOGUE_SALT : await host.self.secret(label)
  const id = await documentId(host.suite.hash, host.self.bytes, salt)

  const access = await deriveMemberAccess(host, { id })
  return { ...access, isCatalogue, creation: { salt, role: 'admin' } }
}

/** Derives the access to a document whose id we know, and the keys of an invitation to it. */
export async function deriveMemberAccess(
  host: FeatureHost,
  { id, invitationSeed }: DocumentUrl,
): Promise<DocumentAccess> {
  const former = await Promise.all(
    getReplacement(host).former.map((identity) => deriveMemberKeys(host, id, identity)),
  )

  const access = { id, self: await deriveMemberKeys(host, id), former }
  return invitationSeed
    ? { ...access, invitation: await memberKeys(host.suite, invitationSeed) }
    : access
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
    const users = await loadCode(() => import('../../users/index.ts'))
    return users.deriveSealingKeyPair(host, otherIdentity)
  }

  // A member signs with its identity's own key.
  return memberKeys(host.suite, memberSeed, {
    id: owner.bytes,
    key: owner.key,
    loadPublishedKeyPair,
  })
}

// ---- a room's document --------------------------------------------------------------------------

/** The target must be a room. */
export async function findRoom(host: FeatureHost, target: DocumentTarget): Promise<FoundDocument> {
  const { room = '', password } = target
  const seed = await derivePasswordSeed(host.waypost, host.self.network, target)
  const access = await findRoomAccess(host, { name: room, password }, seed)

  return { access, origin: seed ? { room, seed } : { room } }
}

/** Needs the edge only if the room has no password, and this device has no grant yet. */
export async function findRoomAccess(
  host: FeatureHost,
  room: OwningRoom,
  passwordSeed: Uint8Array | undefined,
): Promise<DocumentAccess> {
  const { suite } = host

  // Everyone who knows a password is the same member, and is no admin.
  if (passwordSeed !== undefined) {
    const [self, salt] = await Promise.all([
      memberKeys(suite, passwordSeed),
      deriveDocumentKey(suite, passwordSeed, 'salt'),
    ])

    const id = await documentId(suite.hash, self.id, salt)
    return { id, self, room, creation: { salt, role: 'write' } }
  }

  const stored = await host.storage.get(toGrantKey(room.name))
  let grant = stored && parseGrant(new TextDecoder().decode(stored))

  // If the stored grant's document has been deleted, the room may have a new one.
  if (grant === undefined || (await hasErased(host, grant.id))) {
    grant = await fetchGrant(host, room.name, {})
  }

  return { id: parseId(grant.id), room, ...(await deriveGroupKeys(host, room.name, grant)) }
}

async function deriveGroupKeys(
  host: FeatureHost,
  room: string,
  { id, seed, role, generation }: Grant,
): Promise<GroupKeys> {
  const renew = async () => {
    // We say which grant the edge has denied. Its `generation` names the seed without revealing it.
    const next = await fetchGrant(host, room, { denied: { role, generation } })

    if (next.id !== id) {
      const problem = "the application's server has a new identity, so the room has a new document"
      throw new WaypostError('identity-conflict', problem, {
        reason: 'identity-replaced',
        hint: 'Open it again, and pass this `doc` to keep the content.',
      })
    }

    return deriveGroupKeys(host, room, next)
  }

  return { self: await memberKeys(host.suite, parseId(seed)), group: { role, renew } }
}

/** Requests the current grant through the edge, and stores it on this device. */
async function fetchGrant(
  host: FeatureHost,
  room: string,
  request: RoomKeyRequest,
): Promise<Grant> {
  const edge = getDocumentEdge(host)
  const path = `v1/rooms/${encodeURIComponent(room)}/document`
  const response = await edge.fetch(path, { method: 'POST', room, body: JSON.stringify(request) })
  const text = await response.text().catch(() => '') // A truncated body is reported below.

  const { code } = parseEdgeError(parseJson(text))
  if (code === 'deleted') {
    throw problemError(code)
  }

  if (code === 'open-edge') {
    const problem = `the room '${room}' has no document, because it has neither a password nor tokens`
    throw new WaypostError('not-allowed', problem, {
      hint: 'Give the room a `password`, or add logins to your app.',
    })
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
    .commit(new Map([[toGrantKey(room), utf8(text)]]))
    .catch(host.report.failure("storing a room's key"))

  return grant
}

const toGrantKey = (room: string) => `${FOLDERS.roomKey}of ${encodeURIComponent(room)}`

/** Returns undefined if the text is not JSON. */
const parseJson = (text: string): unknown => unlessThrown(() => JSON.parse(text))

function parseGrant(text: string): Grant | undefined {
  const grant = parseJson(text) as Grant | undefined
  const hasHashLength = (value: unknown) =>
    typeof value === 'string' && fromBase64url(value)?.length === SIZES.hash

  const hasValidRole = GROUP_ROLES.some((role) => role === grant?.role)
  return hasValidRole && [grant?.id, grant?.seed, grant?.generation].every(hasHashLength)
    ? grant
    : undefined
}

// ---- erased documents ---------------------------------------------------------------------------

/** Resolves to true if this device has seen the document's deletion, and has no copy left. */
export async function hasErased(host: FeatureHost, id: string): Promise<boolean> {
  const mark = await host.storage.get(FOLDERS.deleted + id)
  return mark !== undefined && !(await hasCopy(host, id))
}

/** Resolves to true if this device has stored the document's ACL, or unsent edits or files. */
export async function hasCopy({ storage, waypost }: FeatureHost, id: string): Promise<boolean> {
  const first = { limit: 1 }
  const found = await Promise.all([
    storage.list(`${FOLDERS.acl}${id}/`, first),
    storage.list(`${FOLDERS.pending}${id}/`, first),
    getFeatureHost(waypost, 'attachments').storage.list(queueFolder(id), first),
  ])

  return found.flat().length > 0
}
