// Derives a topic's tag, and the key that encrypts its message bodies, from its password.

import { utf8 } from '../../../core/base/formats/bytes.ts'
import { toBase64url } from '../../../core/base/formats/encoding.ts'
import { passphraseKey } from '../../../core/crypto/passphrase-key.ts'
import type { Subtle } from '../../../core/crypto/subtle-crypto.ts'
import { SIZES, type Suite } from '../../../core/crypto/suite.ts'
import { TOPIC_MESSAGE_ID_BYTES } from '../message.ts'

const TAG_BYTES = 16

/**
 * Encrypts message bodies, using the message id as the nonce. The header is authenticated too, so
 * another publisher cannot pass off a copied body as its own.
 */
export interface TopicCipher {
  /** The edge sees the tag, but cannot decrypt anything with it. */
  readonly tag: string
  seal(header: Uint8Array, body: Uint8Array): Promise<Uint8Array>
  /** Resolves to undefined if the body was not sealed with this password and header. */
  open(header: Uint8Array, sealed: Uint8Array): Promise<Uint8Array | undefined>
}

/** The cipher of a topic without a password, which leaves bodies as they are. */
export const PUBLIC: TopicCipher = {
  tag: '',
  seal: async (_, body) => body,
  open: async (_, body) => body,
}

/** Derives the tag and the key from the password, salted with the topic's name. */
export async function topicCipher(
  subtle: Subtle,
  { hash, aead }: Pick<Suite, 'hash' | 'aead'>,
  { network, name, password }: { network: string; name: string; password: string },
): Promise<TopicCipher> {
  const salt = utf8(`waypost/1 topic password${JSON.stringify([network, name])}`)
  const root = await passphraseKey(subtle, password, salt)

  const keyBytes = await hash.expand(root, utf8('waypost/1 topic bodies'), SIZES.aeadKey)
  const key = await aead.key(keyBytes)
  const tagBytes = await hash.expand(root, utf8('waypost/1 topic tag'), TAG_BYTES)

  return {
    tag: toBase64url(tagBytes),
    seal: (header, body) => key.seal(extractNonce(header), header, body),
    open: (header, sealed) => key.open(extractNonce(header), header, sealed),
  }
}

/** A header begins with the message's id, which serves as the nonce. */
function extractNonce(header: Uint8Array) {
  return header.slice(0, TOPIC_MESSAGE_ID_BYTES)
}
