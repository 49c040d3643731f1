// The rules for who may change a document's ACL (acl.ts). There is one function for each kind
// of entry. It parses the entry's body, and returns the change that the entry makes, or undefined
// if that change is not allowed. Nothing here modifies the ACL. The fields of a body are read in
// the order in which they lie on the wire.

import { equalBytes, type Reader } from '../../core/base/formats/bytes.ts'
import { SIZES } from '../../core/crypto/suite.ts'
import { type AclChange, type AclSlot, type EnvelopeLocation, isPasswordSlot } from './acl-slot.ts'
import {
  type EntryFields,
  type EntryKind,
  isLowerRole,
  readMemberRecord,
  readRole,
} from './entry.ts'
import { DOCUMENT_MEMBERS_MAX } from './limits.ts'

/**
 * Maximum number of slots over a document's lifetime, so that ACL versions fit in 16 bits. An
 * invitation and the member who uses it take one slot each.
 */
const SLOTS_MAX = 20_000

/**
 * How often a member who is not an admin may replace its key. Each replacement adds an entry and
 * causes a rotation, so without a limit a reader could fill the ACL. Beyond it, the edge refuses
 * the entry, and an admin has to add the member's new identity.
 */
export const REPLACEMENTS_MAX = 8

/** How often a document can be deleted, so that its ACL's versions keep fitting in 16 bits. */
const DELETIONS_MAX = 100

/** A rotation includes the previous epoch's key, encrypted with the new epoch's. */
const PREVIOUS_KEY_BYTES = SIZES.nonce + SIZES.aeadKey + SIZES.tag

/** What the rules need to know about the ACL before the entry. */
export interface AclState {
  /** The number of entries. */
  readonly version: number
  /** How often the keys have been rotated. */
  readonly epoch: number
  /** All slots that there have ever been. */
  readonly slots: readonly AclSlot[]
  /** The slots of the current members and of the unused invitations. */
  readonly active: readonly AclSlot[]
  readonly members: readonly AclSlot[]
  readonly hasGroups: boolean
  readonly isDeleted: boolean
  readonly deletionCount: number
  /** True if somebody knows current keys that they must no longer have. */
  readonly needsNewKeys: boolean
  /** Returns the active slot with this id. */
  find(id: Uint8Array): AclSlot | undefined
  /** Returns the signer's slot, if it was active at the entry's version. */
  signerOf(entry: EntryFields): AclSlot | undefined
}

/**
 * True for the entries that a document accepts while it stays deleted. If a thief has deleted it
 * with an admin's key, that admin must be able to give up the stolen key before undeleting it.
 */
export const isAllowedWhileDeleted = (kind: EntryKind) => kind === 'replace' || kind === 'leave'

/**
 * Applies the rules for the entry's signer and kind. The change is empty for an entry that is
 * allowed but affects no slot. Throws a WireError if `body` is malformed.
 */
export function decideChange(
  acl: AclState,
  entry: EntryFields,
  body: Reader,
): AclChange | undefined {
  const { kind } = entry
  if (acl.version === 0) {
    return kind === 'create' ? create(body) : undefined
  }

  const signer = acl.signerOf(entry)
  if (signer === undefined) {
    return undefined
  }

  // Before anything else can happen to a deleted document, an admin has to undelete it.
  if (acl.isDeleted && !isAllowedWhileDeleted(kind)) {
    return kind === 'undelete' ? undelete(signer) : undefined
  }

  // An invitation can do nothing but let its holder join.
  if (signer.invitation !== undefined) {
    return kind === 'join' ? join(acl, signer, body) : undefined
  }

  // The ACL of a password-protected document never changes, because all its users share a
  // single slot.
  if (isPasswordSlot(signer)) {
    return undefined
  }

  // A group may not change the ACL. All of its users share its key, so any one of them could
  // otherwise lock out the others.
  if (signer.isGroup) {
    return undefined
  }

  // A room's document has no individual members (see `addGroup`).
  if (acl.hasGroups && (kind === 'invite' || kind === 'add')) {
    return undefined
  }

  if (kind === 'leave') {
    return leave(acl, signer)
  }

  if (kind === 'replace') {
    return replaceKey(acl, signer, body)
  }

  return signer.role === 'admin' ? decideAdminChange(acl, kind, signer, body) : undefined
}

function decideAdminChange(
  acl: AclState,
  kind: EntryKind,
  signer: AclSlot,
  body: Reader,
): AclChange | undefined {
  switch (kind) {
    case 'delete':
      return acl.deletionCount < DELETIONS_MAX ? {} : undefined
    case 'invite':
      return invite(acl, signer, body)
    case 'add':
      return add(acl, signer, body)
    case 'group':
      return addGroup(acl, body)
    case 'remove':
      return removeAndRotate(acl, signer, body)
    default:
      return undefined
  }
}

function create(body: Reader): AclChange {
  const added = { role: readRole(body), ...readMemberRecord(body) }

  // The document's id is derived from the creator's id and this salt.
  const salt = body.bytes(SIZES.hash)
  return { added, salt }
}

function undelete(signer: AclSlot): AclChange | undefined {
  const isAdmin = signer.role === 'admin' && signer.invitation === undefined
  return isAdmin ? {} : undefined
}

function invite(acl: AclState, signer: AclSlot, body: Reader): AclChange | undefined {
  const added = {
    role: readRole(body),
    ...readMemberRecord(body),
    invitation: { by: signer.number, atSeconds: body.u32() },
    envelope: readEnvelopeLocation(acl, body),
  }

  const isFull = acl.active.length >= DOCUMENT_MEMBERS_MAX || acl.slots.length >= SLOTS_MAX
  return isFull || isIdInUse(acl, added.id) ? undefined : { added }
}

/** Adds a member, or changes the role of a member other than the signer. */
function add(acl: AclState, signer: AclSlot, body: Reader): AclChange | undefined {
  const added = {
    role: readRole(body),
    ...readMemberRecord(body),
    envelope: readEnvelopeLocation(acl, body),
  }

  const existing = acl.find(added.id)
  const changesOwnRole = existing === signer
  const isInvitation = existing?.invitation !== undefined
  if (changesOwnRole || isInvitation || acl.slots.length >= SLOTS_MAX) {
    return undefined
  }

  if (existing === undefined && acl.active.length >= DOCUMENT_MEMBERS_MAX) {
    return undefined
  }

  const isDemoted = existing !== undefined && isLowerRole(added.role, existing.role)
  const ended = existing ? [existing] : []

  // The member signs the public key that its envelopes are encrypted to. That proof may be missing
  // if an earlier slot of the member had the same key. crypto/signatures.ts checks this.
  const hasProof = body.remaining > 0
  const proof = body.bytes(hasProof ? SIZES.signature : 0)

  return { added: { ...added, isAddedByAdmin: true, isDemoted }, ended, proof }
}

/**
 * Adds a group. Nobody but the admin vouches for a group's keys, so in a document with individual
 * members, an admin could use a group to pass off its own key as another member's. A document
 * therefore has either groups or individual members, never both.
 */
function addGroup(acl: AclState, body: Reader): AclChange | undefined {
  const added = {
    role: readRole(body),
    ...readMemberRecord(body),
    envelope: readEnvelopeLocation(acl, body),
    isGroup: true,
  }

  // An ACL that has grown beyond its `create` entry without a group is one of individual members.
  const hasIndividualMembers = acl.version > 1 && !acl.hasGroups
  const hasGroupForRole = acl.active.some(({ role }) => role === added.role)
  const isFull = acl.slots.length >= SLOTS_MAX
  if (hasIndividualMembers || hasGroupForRole || isFull || isIdInUse(acl, added.id)) {
    return undefined
  }

  return { added }
}

/**
 * Turns an invitation into a member. Someone who is a member already may use an invitation only
 * to get a higher role, and their old slot then ends.
 */
function join(acl: AclState, invitation: AclSlot, body: Reader): AclChange | undefined {
  const { role } = invitation
  const added = { role, ...readMemberRecord(body), envelope: readEnvelopeLocation(acl, body) }
  const existing = acl.find(added.id)
  if (existing && !isLowerRole(existing.role, role)) {
    return undefined
  }

  return {
    added,
    ended: existing ? [invitation, existing] : [invitation],
    proof: body.bytes(SIZES.signature),
  }
}

/** The last admin may not leave, because then nobody could rotate the keys or undo a deletion. */
function leave(acl: AclState, signer: AclSlot): AclChange | undefined {
  const hasOtherAdmin = acl.members.some((slot) => slot !== signer && slot.role === 'admin')
  return hasOtherAdmin ? { ended: [signer] } : undefined
}

/**
 * Moves the signer's membership to a new key. The entry does not rotate the keys, because whoever
 * does that learns the write key and could give the others useless envelopes. As after `leave`,
 * the rotation is left to an admin.
 */
function replaceKey(acl: AclState, signer: AclSlot, body: Reader): AclChange | undefined {
  const { number, role, replaces } = signer
  const count = (replaces?.count ?? 0) + 1
  const added = {
    role,
    ...readMemberRecord(body),
    envelope: readEnvelopeLocation(acl, body),
    replaces: { slot: number, count },
  }

  const isTooOften = role !== 'admin' && count > REPLACEMENTS_MAX
  const isFull = acl.slots.length >= SLOTS_MAX
  if (isTooOften || isFull || isIdInUse(acl, added.id)) {
    return undefined
  }

  return { added, ended: [signer], proof: body.bytes(SIZES.signature) }
}

/** Ends some slots and starts a new epoch. The list is empty if the entry only rotates the keys. */
function removeAndRotate(acl: AclState, signer: AclSlot, body: Reader): AclChange | undefined {
  const slotNumbers = readList(body, () => body.u16())
  const ended = acl.active.filter(({ number }) => slotNumbers.includes(number))
  const isPointless = ended.length === 0 && !acl.needsNewKeys
  if (ended.includes(signer) || isPointless) {
    return undefined
  }

  // The hashes of the removed members' edits that stay valid.
  const retained = readList(body, () => body.bytes(SIZES.hash))
  const previousKey = body.bytes(PREVIOUS_KEY_BYTES)

  // The new epoch has one envelope for each slot that stays.
  const staying = acl.active.filter((slot) => !ended.includes(slot))
  const location = { ...readEnvelopeLocation(acl, body), epoch: acl.epoch + 1 }
  const envelopes = new Map(staying.map((slot, index) => [slot, { ...location, index }]))

  return { ended, rotation: { previousKey, envelopes, retained } }
}

function isIdInUse(acl: AclState, id: Uint8Array): boolean {
  return acl.find(id) !== undefined
}

function readList<Item>(body: Reader, readItem: () => Item): Item[] {
  const length = body.u16()
  return Array.from({ length }, readItem)
}

/**
 * Returns the location of this entry's first envelope. The envelopes are attached to the entry
 * outside its signed body, which contains only their hash.
 */
function readEnvelopeLocation(acl: AclState, body: Reader): EnvelopeLocation {
  return { epoch: acl.epoch, entryIndex: acl.version, index: 0, hash: body.bytes(SIZES.hash) }
}

/**
 * The edge recognizes a member by the `accessHash` in its slot. True if the change adds a slot with
 * another member's hash, with which the new member could take over the other's sockets.
 */
export function copiesAccessHash({ slots }: AclState, { added }: AclChange): boolean {
  if (added === undefined) {
    return false
  }

  return slots.some(
    ({ id, accessHash }) => equalBytes(accessHash, added.accessHash) && !equalBytes(id, added.id),
  )
}
