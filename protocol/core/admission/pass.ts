// A pass is a short-lived ticket in which the edge certifies that a peer holds the key of its peer
// id. It is the only credential that rooms, mailboxes and the DHT check.
//
//   version 1 ‖ subject 32 ‖ network tag 10 ‖ expiry 4 ‖ HMAC(pass key, these 47)[0..16)
//
// These 63 bytes are exactly 84 characters of base64url, so a pass has only one valid encoding. The
// expiry is in seconds.

import { equalBytes, Reader, utf8, Writer } from '../base/bytes.ts'
import { fromBase64url, toBase64url } from '../base/encoding.ts'
import { NETWORK_LABEL } from '../crypto/contexts.ts'
import { equalMacs } from '../crypto/equal-macs.ts'
import { checkSize, type Hash, SIZES } from '../crypto/suite.ts'
import type { AdmissionRefusal } from './challenge.ts'
import { type EdgeKeys, type KeyRing, MAC_BYTES, mac, ringOf } from './keys.ts'

const NETWORK_TAG_BYTES = 10

/**
 * Returns the short hash that identifies the network in a pass. Ten bytes are enough: matching the
 * tag of a given network takes 2^80 attempts, and a collision between two networks that the
 * attacker chose gains nothing.
 */
async function networkTag(hash: Hash, network: string): Promise<Uint8Array> {
  if (lastTag?.network !== network) {
    const digest = await hash.sha256(NETWORK_LABEL, utf8(network))
    lastTag = { network, tag: digest.subarray(0, NETWORK_TAG_BYTES) }
  }

  return lastTag.tag
}

/**
 * A single-entry cache, because most edges serve a single network and need its tag on every
 * request.
 */
let lastTag: { readonly network: string; readonly tag: Uint8Array } | undefined

const VERSION = 1
const CLAIMS_BYTES = 1 + SIZES.hash + NETWORK_TAG_BYTES + 4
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
  writer.bytes(await networkTag(hash, network)).u32(Math.floor(expiresAtMs / 1_000))
  const claims = writer.done().slice()

  return toBase64url(writer.bytes(await mac(hash, keys.pass, claims)).done())
}

export interface PassFor {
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
  { network, subject }: PassFor,
  nowMs: number,
): Promise<Pass | AdmissionRefusal> {
  const bytes = text.length === PASS_LENGTH ? fromBase64url(text) : undefined
  if (bytes?.[0] !== VERSION) {
    return 'malformed'
  }

  const reader = new Reader(bytes.subarray(1))
  const [owner, tag, expiryS] = [
    reader.bytes(SIZES.hash),
    reader.bytes(NETWORK_TAG_BYTES),
    reader.u32(),
  ]

  const [claims, presentedMac] = [bytes.subarray(0, CLAIMS_BYTES), reader.rest()]
  if (!equalBytes(tag, await networkTag(hash, network))) {
    return 'foreign'
  }

  if (expiryS * 1_000 <= nowMs) {
    return 'expired'
  }

  for (const keys of ringOf(ring)) {
    if (!equalMacs(await mac(hash, keys.pass, claims), presentedMac)) {
      continue
    }

    if (subject !== undefined && !equalBytes(subject, owner)) {
      return 'wrong-key'
    }

    return { subject: owner, expiresAtMs: expiryS * 1_000 }
  }

  return 'forged'
}
