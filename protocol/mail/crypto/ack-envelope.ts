// Encrypts acknowledgements with the key that came with the acknowledged messages.
//
// Ordinary messages are encrypted in a double ratchet session (ratchet.ts). Acknowledgements are
// not, so they cost no key encapsulation and remain readable when either side has dropped its
// sessions. To an observer, the result has the same size and unencrypted fields as any other
// envelope.

import { equalMacs } from '../../core/crypto/equal-macs.ts'
import type { Suite } from '../../core/crypto/suite.ts'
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
  const tag = await expand(suite.hash, key, ACK_TAG, [salt], LOOKUP_TAG_BYTES)
  const bodyKey = await deriveSaltedKey(suite, key, ACK_BODY, salt)

  return sealBody(bodyKey, writePreamble({ salt, tag }), content, sizeFor('later', content.length))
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

  const tag = await expand(suite.hash, key, ACK_TAG, [preamble.salt], LOOKUP_TAG_BYTES)
  if (!equalMacs(tag, preamble.tag)) {
    return undefined
  }

  const bodyKey = await deriveSaltedKey(suite, key, ACK_BODY, preamble.salt)
  const content = await openBody(bodyKey, envelope, PREAMBLE_BYTES)
  const isDamaged = content === 'unopened' || content === 'malformed'

  return isDamaged ? undefined : content
}
