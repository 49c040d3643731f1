// Encrypts acknowledgements with the key that came with the acknowledged messages.
//
// Ordinary messages are encrypted in a double ratchet session (ratchet.ts). Acknowledgements need
// no session, so they cost no key encapsulation and remain readable when either side has dropped
// its sessions. To an observer, the result has the same size and unencrypted fields as any other
// envelope.

import { equalMacs } from '../../core/crypto/equal-macs.ts'
import type { Suite } from '../../core/crypto/suite.ts'
import { isDropReason } from './drops.ts'
import {
  deriveSaltedKey,
  LOOKUP_TAG_BYTES,
  openBody,
  PREAMBLE_BYTES,
  readPreamble,
  SALT_BYTES,
  sealBody,
  sizeFor,
  writePreamble,
} from './envelope.ts'
import { ACK_BODY, ACK_TAG } from './labels.ts'
import { expand } from './layout.ts'

export async function sealAcknowledgement(
  suite: Suite,
  key: Uint8Array,
  content: Uint8Array,
): Promise<Uint8Array> {
  const salt = suite.random(SALT_BYTES)
  const lookupTag = await deriveLookupTag(suite, key, salt)
  const bodyKey = await deriveSaltedKey(suite, key, ACK_BODY, salt)

  // We pad to the size that this content would have in an established session, where messages are
  // of the kind `later` rather than `first`.
  const paddedSize = sizeFor('later', content.length)
  return sealBody(bodyKey, writePreamble({ salt, lookupTag }), content, paddedSize)
}

/** Resolves to undefined unless the envelope was sealed with this key and is intact. */
export async function openAcknowledgement(
  suite: Suite,
  key: Uint8Array,
  envelope: Uint8Array,
): Promise<Uint8Array | undefined> {
  const preamble = readPreamble(envelope)
  if (preamble === undefined) {
    return undefined
  }

  const expectedTag = await deriveLookupTag(suite, key, preamble.salt)
  if (!equalMacs(expectedTag, preamble.lookupTag)) {
    return undefined
  }

  const bodyKey = await deriveSaltedKey(suite, key, ACK_BODY, preamble.salt)
  const result = await openBody(bodyKey, envelope, PREAMBLE_BYTES)
  return isDropReason(result) ? undefined : result
}

/** The lookup tag lets the recipient find the right key for an envelope without decrypting it. */
function deriveLookupTag({ hash }: Suite, key: Uint8Array, salt: Uint8Array): Promise<Uint8Array> {
  return expand(hash, key, ACK_TAG, [salt], LOOKUP_TAG_BYTES)
}
