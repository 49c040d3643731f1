// The keys of a document, which come from its password, and the encryption of entries and live frames.
//
// Sealed content: 1 version + 1 kind + 12 random nonce + ChaCha20-Poly1305, with the first two bytes as associated data.

import { passphraseKey } from '../../core/crypto/passphrase-key.ts'
import type { Subtle } from '../../core/crypto/subtle-crypto.ts'
import { concat, type Hash, SIZES, type Suite } from '../../core/crypto/suite.ts'
import { toBase64url } from '../../core/wire/base64url.ts'
import { equalBytes, utf8 } from '../../core/wire/bytes.ts'

/** Rounds of PBKDF2, as OWASP recommends. Another number gives other documents. */
const ROUNDS = 600_000
const HEADERS = { edit: Uint8Array.of(1, 1), awareness: Uint8Array.of(1, 2) }
const NONCE_AT = 2
const CIPHERTEXT_AT = NONCE_AT + SIZES.nonce
export const DOCUMENT_SEAL_BYTES = CIPHERTEXT_AT + SIZES.tag

export interface DocumentKeys {
  readonly id: string
  /** Opens the document's socket. The edge sees this key, which decrypts nothing. */
  readonly accessKey: Uint8Array
  seal(kind: keyof typeof HEADERS, content: Uint8Array): Promise<Uint8Array>
  /** Resolves to undefined if the bytes are forged, or of another kind or document. */
  open(kind: keyof typeof HEADERS, sealed: Uint8Array): Promise<Uint8Array | undefined>
}

/** The header is authenticated, so an edit cannot pass as awareness. */
export function isAwareness(sealed: Uint8Array): boolean {
  return equalBytes(sealed.subarray(0, NONCE_AT), HEADERS.awareness)
}

/** The id is a hash of the access key, so the edge checks the key without storing it. */
export async function documentId(hash: Pick<Hash, 'sha256'>, accessKey: Uint8Array): Promise<string> {
  return toBase64url(await hash.sha256(utf8('waypost/1 document id'), accessKey))
}

export async function documentKeys(
  subtle: Subtle,
  { hash, aead, random }: Suite,
  { network, name, password }: Readonly<Record<'network' | 'name' | 'password', string>>,
): Promise<DocumentKeys> {
  const salt = utf8(`waypost/1 document password${JSON.stringify([network, name])}`)
  const root = await passphraseKey(subtle, password, salt, ROUNDS)
  const accessKey = await hash.expand(root, utf8('waypost/1 document access'), SIZES.hash)
  const key = await aead.key(await hash.expand(root, utf8('waypost/1 document content'), SIZES.aeadKey))
  return {
    id: await documentId(hash, accessKey),
    accessKey,
    async seal(kind, content) {
      const nonce = random(SIZES.nonce)
      return concat([HEADERS[kind], nonce, await key.seal(nonce, HEADERS[kind], content)])
    },
    async open(kind, sealed) {
      if (sealed.length < DOCUMENT_SEAL_BYTES || !equalBytes(sealed.subarray(0, NONCE_AT), HEADERS[kind]))
        return undefined
      return key.open(sealed.slice(NONCE_AT, CIPHERTEXT_AT), HEADERS[kind], sealed.slice(CIPHERTEXT_AT))
    },
  }
}
