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

const label = (name: string) => utf8(`waypost/1 room ${name}\0`)
/** Each use of the hash or the MAC has a label of its own, so that no two can be confused. */
const LABELS = {
  tag: label('tag'),
  member: label('member'),
  list: label('holder list'),
  epoch: label('epoch'),
  holder: label('added holder'),
  join: label('join'),
  keyId: label('key id'),
  presence: label('presence'),
  presenceId: label('presence id'),
  frames: label('frames'),
  password: label('password proof'),
  link: label('link proof'),
  audience: label('audience'),
}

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
const mac = (key: Uint8Array, ...parts: Uint8Array[]) => hmac(sha256, key, concat(parts))
const toId = (digest: Uint8Array) => toBase64url(digest.subarray(0, ID_BYTES))

/** Identifies a room in everything that is hashed or signed for it. */
export function roomTag(network: string, room: string): Uint8Array {
  return hash(LABELS.tag, utf8(JSON.stringify([network, room])))
}

/** Identifies one membership of an endpoint. It changes each time that the endpoint joins. */
export function memberHash(member: EndpointCredentials): MemberHash {
  return toId(hash(LABELS.member, membershipBytes(member)))
}

/** Proves that a member knows the password. The password's key is already specific to the room. */
export function passwordProof(passwordKey: Uint8Array, member: EndpointCredentials): Uint8Array {
  return mac(passwordKey, LABELS.password, membershipBytes(member))
}

/**
 * Proves the password to one member, and is sent when a link to that member opens. Unlike
 * `passwordProof`, it covers the receiver's nonce, so it cannot have been recorded before the
 * receiver joined.
 */
export function linkProof(
  passwordKey: Uint8Array,
  from: EndpointCredentials,
  to: EndpointCredentials,
): Uint8Array {
  return mac(passwordKey, LABELS.link, membershipBytes(from), membershipBytes(to))
}

const AUDIENCE_BYTES = 6

/**
 * Derives the *audience* number, by which the edge groups the members that share a password. The
 * edge never reveals it, so other members cannot use it to test guesses of the password offline.
 */
export function deriveAudience(passwordKey: Uint8Array): number {
  const bytes = mac(passwordKey, LABELS.audience).subarray(0, AUDIENCE_BYTES)
  return bytes.reduce((number, byte) => 256 * number + byte, 0)
}

export function hashFounders(sortedFounders: readonly MemberHash[]): string {
  return toBase64url(hash(LABELS.list, utf8(sortedFounders.join(''))))
}

/** The `holdersHash` of an epoch's first key. */
export function firstHoldersHash(
  tag: Uint8Array,
  presenceId: string,
  foundersHash: string,
): Uint8Array {
  return hash(LABELS.epoch, tag, utf8(presenceId + foundersHash))
}

export function nextHoldersHash(holdersHash: Uint8Array, newHolder: MemberHash): Uint8Array {
  return hash(LABELS.holder, holdersHash, utf8(newHolder))
}

/** The id depends on the holders, so members that disagree about them get different ids. */
export function roomKey(secret: Uint8Array, holdersHash: Uint8Array): RoomKey {
  return { id: toId(mac(secret, LABELS.keyId, holdersHash)), secret, holdersHash }
}

/** Advances a key for a member that has joined. The result does not reveal the earlier key. */
export function nextRoomKey(key: RoomKey, newHolder: MemberHash): RoomKey {
  const holdersHash = nextHoldersHash(key.holdersHash, newHolder)
  return roomKey(mac(key.secret, LABELS.join, holdersHash), holdersHash)
}

/** Presence has one key for the whole epoch, so that newcomers can read what was set earlier. */
export function derivePresenceSecret(epochSecret: Uint8Array): Uint8Array {
  return mac(epochSecret, LABELS.presence)
}

export function presenceKey(presenceSecret: Uint8Array): FrameKey {
  return { id: toId(mac(presenceSecret, LABELS.presenceId)), secret: presenceSecret }
}

/**
 * Derives the key that encrypts frames. Someone who has stolen a member's identity could replay its
 * password proof, and so obtain the room key. Mixing in the password keeps that key useless without
 * the password itself.
 */
export function cipherKey(key: FrameKey, passwordKey: Uint8Array = NO_BYTES): Uint8Array {
  return mac(key.secret, LABELS.frames, utf8(key.id), passwordKey)
}
