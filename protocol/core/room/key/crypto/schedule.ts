// The key schedule of a room. README.md in the parent folder has the formulas.
//
// It uses noble's SHA-256, which is synchronous, instead of WebCrypto's. A join must advance the
// key before the next entry of the log is handled. A newcomer also hashes up to a thousand short
// inputs, for which WebCrypto's overhead is larger than the work.
//
// An *epoch* is a series of room keys that begins with a random secret, and advances with each
// join. A key's *holders* are the members that may have it, and the *founders* are the first
// holders of an epoch.

import { hmac } from '@noble/hashes/hmac.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { concat, utf8 } from '../../../base/bytes.ts'
import { toBase64url } from '../../../base/encoding.ts'
import { NO_BYTES } from '../../../base/units.ts'
import { type EndpointCredentials, membershipBytes } from '../credentials.ts'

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

/** A secret under which frames are sealed. */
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
export function memberHash(member: EndpointCredentials): string {
  return toId(hash(MEMBER_LABEL, membershipBytes(member)))
}

/** Hashes the sorted member hashes of an epoch's first holders. */
export function listHash(founders: readonly string[]): string {
  return toBase64url(hash(LIST_LABEL, utf8(founders.join(''))))
}

/** The `holdersHash` of an epoch's first key. `foundersHash` comes from `listHash`. */
export function firstHoldersHash(
  tag: Uint8Array,
  presenceId: string,
  foundersHash: string,
): Uint8Array {
  return hash(EPOCH_LABEL, tag, utf8(presenceId + foundersHash))
}

export function nextHoldersHash(holdersHash: Uint8Array, member: string): Uint8Array {
  return hash(HOLDER_LABEL, holdersHash, utf8(member))
}

/** The id depends on the holders, so members that disagree about them get different ids. */
export function roomKey(secret: Uint8Array, holdersHash: Uint8Array): RoomKey {
  return { id: toId(mac(secret, KEY_ID_LABEL, holdersHash)), secret, holdersHash }
}

/** Advances a key for a member that has joined. The result does not reveal the earlier key. */
export function nextRoomKey(key: RoomKey, member: string): RoomKey {
  const holdersHash = nextHoldersHash(key.holdersHash, member)
  return roomKey(mac(key.secret, JOIN_LABEL, holdersHash), holdersHash)
}

/** Presence has one key for the whole epoch, so that newcomers can read what was set earlier. */
export function presenceSecret(epochSecret: Uint8Array): Uint8Array {
  return mac(epochSecret, PRESENCE_LABEL)
}

export function presenceKey(secret: Uint8Array): FrameKey {
  return { id: toId(mac(secret, PRESENCE_ID_LABEL)), secret }
}

/**
 * Derives the key that encrypts frames. Someone who has stolen a member's identity could replay its
 * password proof, and so obtain the room key. Mixing in the password keeps that key useless without
 * the password itself.
 */
export function cipherKey(key: FrameKey, passwordKey: Uint8Array = NO_BYTES): Uint8Array {
  return mac(key.secret, FRAMES_LABEL, utf8(key.id), passwordKey)
}
