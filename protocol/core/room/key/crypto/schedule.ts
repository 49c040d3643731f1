// The key schedule of a room. README.md in the parent folder has the formulas.
//
// It uses noble's SHA-256, which is synchronous, instead of WebCrypto's. A join must advance the
// key before the next entry of the log is handled. A newcomer also hashes up to a thousand short
// inputs, for which WebCrypto's overhead is larger than the work.
//
// An *epoch* begins with a random secret. Its *founders* are the members in the room at that time,
// and a key's *holders* are the founders and everybody who has joined since.
//
//   epoch secret ─┬─► roomKey ─► nextRoomKey (once per join) ─► cipherKey for messages
//                 └─► derivePresenceSecret ─► presenceKey ────► cipherKey for the members' presence

import { hmac } from '@noble/hashes/hmac.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concat, utf8 } from '../../../base/bytes.ts'
import { toBase64url } from '../../../base/encoding.ts'
import { NO_BYTES } from '../../../base/units.ts'
import { type EndpointCredentials, membershipBytes } from '../credentials.ts'
import type { MemberHash } from '../types.ts'

/** The size of a key id or a member hash. The program handles both as base64url text. */
export const ID_BYTES = 16
export const SECRET_BYTES = 32

/** Each use of the hash or the MAC has a label of its own, so that no two can be confused. */
export const label = (name: string) => utf8(`waypost/1 room ${name}\0`)

const TAG_LABEL = label('tag')
const MEMBER_LABEL = label('member')
const LIST_LABEL = label('holder list')
const EPOCH_LABEL = label('epoch')
const HOLDER_LABEL = label('added holder')
const JOIN_LABEL = label('join')
const KEY_ID_LABEL = label('key id')
const PRESENCE_LABEL = label('presence')
const PRESENCE_ID_LABEL = label('presence id')
const FRAMES_LABEL = label('frames')

/** The input of `cipherKey`, together with the id by which frames name it. */
export interface FrameKey {
  readonly id: string
  readonly secret: Uint8Array
}

export interface RoomKey extends FrameKey {
  /** Commits to the room, the epoch's presence key, and everybody who may have this key. */
  readonly holdersHash: Uint8Array
}

const hash = (...parts: Uint8Array[]) => sha256(concat(parts))
export const mac = (key: Uint8Array, ...parts: Uint8Array[]) => hmac(sha256, key, concat(parts))
const toId = (digest: Uint8Array) => toBase64url(digest.subarray(0, ID_BYTES))

/** Identifies a room in everything that is hashed or signed for it. */
export function roomTag(network: string, room: string): Uint8Array {
  return hash(TAG_LABEL, utf8(JSON.stringify([network, room])))
}

/** Identifies one membership of an endpoint. It changes each time that the endpoint joins. */
export function memberHash(member: EndpointCredentials): MemberHash {
  return toId(hash(MEMBER_LABEL, membershipBytes(member)))
}

export function hashFounders(sortedFounders: readonly MemberHash[]): string {
  return toBase64url(hash(LIST_LABEL, utf8(sortedFounders.join(''))))
}

/** The `holdersHash` of an epoch's first key. */
export function firstHoldersHash(
  tag: Uint8Array,
  presenceId: string,
  foundersHash: string,
): Uint8Array {
  return hash(EPOCH_LABEL, tag, utf8(presenceId + foundersHash))
}

export function nextHoldersHash(holdersHash: Uint8Array, newHolder: MemberHash): Uint8Array {
  return hash(HOLDER_LABEL, holdersHash, utf8(newHolder))
}

/** The id depends on the holders, so members that disagree about them get different ids. */
export function roomKey(secret: Uint8Array, holdersHash: Uint8Array): RoomKey {
  return { id: toId(mac(secret, KEY_ID_LABEL, holdersHash)), secret, holdersHash }
}

/** Advances a key for a member that has joined. The result does not reveal the earlier key. */
export function nextRoomKey(key: RoomKey, newHolder: MemberHash): RoomKey {
  const holdersHash = nextHoldersHash(key.holdersHash, newHolder)
  return roomKey(mac(key.secret, JOIN_LABEL, holdersHash), holdersHash)
}

/** Presence has one key for the whole epoch, so that newcomers can read what was set earlier. */
export function derivePresenceSecret(epochSecret: Uint8Array): Uint8Array {
  return mac(epochSecret, PRESENCE_LABEL)
}

export function presenceKey(presenceSecret: Uint8Array): FrameKey {
  return { id: toId(mac(presenceSecret, PRESENCE_ID_LABEL)), secret: presenceSecret }
}

/**
 * Derives the key that encrypts frames. Someone who has stolen a member's identity could replay its
 * password proof, and so obtain the room key. Mixing in the password keeps that key useless without
 * the password itself.
 */
export function cipherKey(key: FrameKey, passwordKey: Uint8Array = NO_BYTES): Uint8Array {
  return mac(key.secret, FRAMES_LABEL, utf8(key.id), passwordKey)
}
