// A pass is a short-lived ticket in which the edge certifies that a peer holds the key of its peer
// id. It is the only credential that rooms, mailboxes and the DHT check.
//
//   version 1 ‖ subject 32 ‖ network tag 10 ‖ expiry 4 ‖ HMAC(pass key, these 47)[0..16)
//
// These 63 bytes are exactly 84 characters of base64url, so a pass has only one valid encoding. The
// expiry is in seconds.

import { equalBytes, Reader, utf8, Writer } from '../base/formats/bytes.ts'
import { fromBase64url, toBase64url } from '../base/formats/encoding.ts'
import { NETWORK_LABEL } from '../crypto/contexts.ts'
import { equalMacs } from '../crypto/equal-macs.ts'
import { checkSize, type Hash, SIZES } from '../crypto/suite.ts'
import type { AdmissionRefusal } from './challenge.ts'
import { acceptedKeys, type EdgeKeys, type KeyRing, MAC_BYTES, mac } from './keys.ts'

const VERSION = 1
/**
 * The length of the hash that identifies the network. Ten bytes are enough: matching the tag of a
 * given network takes 2^80 attempts, and a collision between two networks that the attacker chose
 * gains nothing.
 */
const NETWORK_TAG_BYTES = 10
/** The length of everything that precedes the MAC. */
const CLAIMS_BYTES = 1 + SIZES.hash + NETWORK_TAG_BYTES + 4
/** The length of a pass as text. Each character of base64url holds six bits. */
export const PASS_LENGTH = ((CLAIMS_BYTES + MAC_BYTES) * 8) / 6

export interface Pass {
  /** The peer id of the owner, or the id of a mailbox that has its own key. */
  readonly subject: Uint8Array
  readonly expiresAtMs: number
}

/** Issues a pass. Its expiry is rounded down to a second. */
export async function mintPass(
  hash: Hash,
  keys: EdgeKeys,
  network: string,
  { subject, expiresAtMs }: Pass,
): Promise<string> {
  checkSize(subject, SIZES.hash)
  const writer = new Writer(CLAIMS_BYTES + MAC_BYTES).u8(VERSION).bytes(subject)
  writer.bytes(await networkTag(hash, network))
  writer.u32(Math.floor(expiresAtMs / 1_000))

  const claims = writer.done().slice()
  writer.bytes(await mac(hash, keys.pass, claims))
  return toBase64url(writer.done())
}

export interface PassExpectation {
  readonly network: string
  /**
   * The peer that must own the pass. Omit it if the caller learns the peer's id only from the pass.
   */
  readonly subject?: Uint8Array | undefined
}

/** Verifies a pass, checking its format, network, expiry, MAC and subject in that order. */
export async function checkPass(
  hash: Hash,
  ring: KeyRing,
  text: string,
  { network, subject }: PassExpectation,
  nowMs: number,
): Promise<Pass | AdmissionRefusal> {
  const bytes = text.length === PASS_LENGTH ? fromBase64url(text) : undefined
  if (bytes?.[0] !== VERSION) {
    return 'malformed'
  }

  const reader = new Reader(bytes.subarray(1))
  const presentedSubject = reader.bytes(SIZES.hash)
  const tag = reader.bytes(NETWORK_TAG_BYTES)
  const expiresAtMs = reader.u32() * 1_000
  const presentedMac = reader.rest()

  if (!equalBytes(tag, await networkTag(hash, network))) {
    return 'foreign'
  }

  if (expiresAtMs <= nowMs) {
    return 'expired'
  }

  // After the secret has been rotated, a pass may carry a MAC under either the new or the old key.
  const claims = bytes.subarray(0, CLAIMS_BYTES)
  for (const keys of acceptedKeys(ring)) {
    const expectedMac = await mac(hash, keys.pass, claims)
    if (!equalMacs(expectedMac, presentedMac)) {
      continue
    }

    if (subject !== undefined && !equalBytes(subject, presentedSubject)) {
      return 'wrong-key'
    }

    return { subject: presentedSubject, expiresAtMs }
  }

  return 'forged'
}

/**
 * Caches the last network's tag. Most edges serve a single network, and would otherwise hash its
 * name on every request.
 */
let lastTag: { readonly network: string; readonly tag: Uint8Array } | undefined

async function networkTag(hash: Hash, network: string): Promise<Uint8Array> {
  if (lastTag?.network !== network) {
    const digest = await hash.sha256(NETWORK_LABEL, utf8(network))
    lastTag = { network, tag: digest.subarray(0, NETWORK_TAG_BYTES) }
  }

  return lastTag.tag
}
