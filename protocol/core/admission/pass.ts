// A pass is a short-lived ticket in which the edge certifies that a peer holds the key of its peer id. It is the only
// credential that rooms, mailboxes and the DHT check.
//
//   version 1 ‖ subject 32 ‖ network tag 8 ‖ capabilities 2 ‖ expiry 4 ‖ HMAC(pass key, these 47)[0..16)
//
// These 63 bytes are exactly 84 characters of base64url, so a pass has only one spelling. The expiry is in seconds.

import { equalBytes, Reader, utf8, Writer } from '../base/bytes.ts'
import { fromBase64url, toBase64url } from '../base/encoding.ts'
import { AUDIENCE_LABEL, NETWORK_LABEL } from '../crypto/contexts.ts'
import { checkSize, equalMacs, type Hash, SIZES } from '../crypto/suite.ts'
import type { AdmissionRefusal } from './challenge.ts'
import { type EdgeKeys, type KeyRing, MAC_BYTES, mac, ringOf } from './keys.ts'

const NETWORK_TAG_BYTES = 8

/** Returns the hash of `label ‖ length 2 ‖ origin ‖ length 2 ‖ network`, which identifies the edge and the network that a pass is for. */
export function audienceOf(hash: Hash, origin: string, network: string): Promise<Uint8Array> {
  const [o, n] = [utf8(origin), utf8(network)]
  const named = new Writer(256).bytes(AUDIENCE_LABEL).u16(o.length).bytes(o).u16(n.length).bytes(n)
  return hash.sha256(named.done())
}

/**
 * Returns the short hash that identifies the network in a pass. Eight bytes are enough: matching the tag of a given
 * network takes 2^64 attempts, and a collision between two networks that the attacker chose gains nothing.
 */
async function networkTag(hash: Hash, network: string): Promise<Uint8Array> {
  if (lastTag?.network !== network) {
    const digest = await hash.sha256(NETWORK_LABEL, utf8(network))
    lastTag = { network, tag: digest.subarray(0, NETWORK_TAG_BYTES) }
  }
  return lastTag.tag
}

/** A single-entry cache, because most edges serve a single network and need its tag on every request. */
let lastTag: { readonly network: string; readonly tag: Uint8Array } | undefined

const VERSION = 1
const CLAIMS_BYTES = 1 + SIZES.hash + NETWORK_TAG_BYTES + 2 + 4
export const PASS_LENGTH = ((CLAIMS_BYTES + MAC_BYTES) * 8) / 6

/** The rights of a pass, as bits. Numbers are never reused. Unknown bits are ignored. */
export const CAPABILITY = {
  rooms: 1,
  mail: 2,
  records: 4,
} as const

/** A grant is the network tag and the capabilities of a pass. A room stores it in order to issue the next pass. */
export const GRANT_BYTES = NETWORK_TAG_BYTES + 2
const GRANT_AT = 1 + SIZES.hash

export const EVERY_CAPABILITY = CAPABILITY.rooms | CAPABILITY.mail | CAPABILITY.records

export interface Pass {
  /** The peer id of the owner, or the id of a mailbox that has its own key. */
  readonly subject: Uint8Array
  readonly capabilities: number
  readonly expiresAtMs: number
}

export interface CheckedPass extends Pass {
  /** A room or mailbox stores the grant in order to issue the next pass. */
  readonly grant: Uint8Array
}

/** Rounds the expiry down to a second. */
export async function mintPass(
  hash: Hash,
  keys: EdgeKeys,
  network: string,
  { subject, capabilities, expiresAtMs }: Pass,
): Promise<string> {
  const tag = await networkTag(hash, network)
  const grant = new Writer(GRANT_BYTES).bytes(tag).u16(capabilities).done()
  return mintGranted(hash, keys, subject, grant, expiresAtMs)
}

/** Issues a pass with the grant of an earlier pass that has been verified. */
export async function mintGranted(
  hash: Hash,
  keys: EdgeKeys,
  subject: Uint8Array,
  grant: Uint8Array,
  expiresAtMs: number,
): Promise<string> {
  checkSize(subject, SIZES.hash)
  checkSize(grant, GRANT_BYTES)
  const writer = new Writer(CLAIMS_BYTES + MAC_BYTES).u8(VERSION).bytes(subject).bytes(grant)
  writer.u32(Math.floor(expiresAtMs / 1_000))
  const claims = writer.done().slice()
  return toBase64url(writer.bytes(await mac(hash, keys.pass, claims)).done())
}

export interface PassFor {
  readonly network: string
  /** The peer that presents the pass. Omit it if the pass is the only source of the peer's id. */
  readonly subject?: Uint8Array | undefined
}

/** Verifies a pass, checking its format, network, expiry, MAC and subject in that order. */
export async function checkPass(
  hash: Hash,
  ring: KeyRing,
  text: string,
  { network, subject }: PassFor,
  nowMs: number,
): Promise<CheckedPass | AdmissionRefusal> {
  const parsed = parsePass(text)
  if (parsed === undefined) return 'malformed'
  if (!equalBytes(parsed.networkTag, await networkTag(hash, network))) return 'foreign'
  if (parsed.pass.expiresAtMs <= nowMs) return 'expired'
  for (const keys of ringOf(ring)) {
    if (!equalMacs(await mac(hash, keys.pass, parsed.claims), parsed.mac)) continue
    if (subject !== undefined && !equalBytes(subject, parsed.pass.subject)) return 'wrong-key'
    return { ...parsed.pass, grant: parsed.claims.slice(GRANT_AT, GRANT_AT + GRANT_BYTES) }
  }
  return 'forged'
}

/** Parses a pass without verifying it. */
export function readPass(text: string): Pass | undefined {
  return parsePass(text)?.pass
}

function parsePass(text: string) {
  const bytes = text.length === PASS_LENGTH ? fromBase64url(text) : undefined
  if (bytes === undefined) return undefined
  const reader = new Reader(bytes)
  if (reader.u8() !== VERSION) return undefined
  const subject = reader.bytes(SIZES.hash)
  const networkTag = reader.bytes(NETWORK_TAG_BYTES)
  const pass: Pass = { subject, capabilities: reader.u16(), expiresAtMs: reader.u32() * 1_000 }
  return { pass, networkTag, claims: bytes.subarray(0, CLAIMS_BYTES), mac: reader.rest() }
}
