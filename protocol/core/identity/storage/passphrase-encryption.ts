// Encrypts a secret with a passphrase, for backups and locked identities. The result is a *box*,
// which has these parts (sizes in bytes):
//
//   rounds 4 ‖ salt 16 ‖ ciphertext ‖ tag 16
//
// The cipher is ChaCha20-Poly1305, with a key from PBKDF2 (crypto/passphrase-key.ts).
//
// Each secret has its own salt and therefore its own key, so the nonce can be zero. The number of
// rounds is stored with the secret, so the default can be raised later. Tampering with that number
// just yields the wrong key.

import { Reader, Writer } from '../../base/formats/bytes.ts'
import { PASSPHRASE_ROUNDS, passphraseKey } from '../../crypto/passphrase-key.ts'
import type { Subtle } from '../../crypto/subtle-crypto.ts'
import { SIZES, type Suite } from '../../crypto/suite.ts'

/**
 * Maximum number of PBKDF2 rounds that a backup may specify. That many rounds take a few seconds.
 * The limit keeps a forged backup from blocking the page.
 */
export const PASSPHRASE_ROUNDS_MAX = 10_000_000

/** The algorithms that encrypt what an identity stores: its secrets, entries and backups. */
export interface StorageCrypto {
  readonly subtle: Subtle
  readonly suite: Pick<Suite, 'aead' | 'hash' | 'random'>
}

const ROUNDS_BYTES = 4
const SALT_BYTES = 16

/** How much longer a box is than its secret. */
export const BOX_OVERHEAD_BYTES = ROUNDS_BYTES + SALT_BYTES + SIZES.tag

const NONCE = new Uint8Array(SIZES.nonce)

export async function lockBox(
  { subtle, suite }: StorageCrypto,
  passphrase: string,
  associatedData: Uint8Array,
  secret: Uint8Array,
  rounds = PASSPHRASE_ROUNDS,
): Promise<Uint8Array> {
  const salt = suite.random(SALT_BYTES)
  const keyBytes = await passphraseKey(subtle, passphrase, salt, rounds)
  const key = await suite.aead.key(keyBytes)
  const sealed = await key.seal(NONCE, associatedData, secret)

  return new Writer(BOX_OVERHEAD_BYTES + secret.length).u32(rounds).bytes(salt).bytes(sealed).done()
}

/**
 * Decrypts a secret. Returns undefined if the passphrase is wrong, or if the encrypted data is
 * damaged.
 */
export async function unlockBox(
  { subtle, suite }: StorageCrypto,
  passphrase: string,
  associatedData: Uint8Array,
  box: Uint8Array,
): Promise<Uint8Array | undefined> {
  if (box.length < BOX_OVERHEAD_BYTES) {
    return undefined
  }

  const reader = new Reader(box)
  const rounds = reader.u32()
  const salt = reader.bytes(SALT_BYTES)

  if (rounds < 1 || rounds > PASSPHRASE_ROUNDS_MAX) {
    return undefined
  }

  const keyBytes = await passphraseKey(subtle, passphrase, salt, rounds)
  const key = await suite.aead.key(keyBytes)
  return key.open(NONCE, associatedData, reader.rest())
}
