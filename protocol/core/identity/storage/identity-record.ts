// An identity is stored as two secrets, which are encrypted with a device key. In a browser,
// scripts cannot export that key. A locked identity's secrets are first encrypted with its
// passphrase.
//
//   sealed           iv 12 ‖ AES-256-GCM( secrets 65, or 101 if encrypted with a passphrase ) 16
//   secrets          root seed 32 ‖ storage key 32 ‖ is original 1
//   associated data  'waypost/1 persistent identity' ‖ 0 ‖ locked 1 ‖ id 32 ‖ name
//
// We use AES-GCM because every WebCrypto implementation offers non-extractable keys for it. The id,
// the name and the lock flag are authenticated, so a record cannot be opened under another name.
// The storage key is random and is not part of any backup. Once an identity is forgotten, its
// stored entries are unreadable even to someone who has a backup.

import { concat, utf8 } from '../../base/formats/bytes.ts'
import type { SubtleKey } from '../../crypto/subtle-crypto.ts'
import { SIZES } from '../../crypto/suite.ts'
import { PERSISTENT_IDENTITY_LABEL, ROOT_SEED_BYTES } from '../root-key.ts'
import {
  BOX_OVERHEAD_BYTES,
  lockBox,
  type StorageCrypto,
  unlockBox,
} from './passphrase-encryption.ts'

/**
 * Maximum length of an identity's name. Escaping the name for use as a file name can triple its
 * length, and file names are limited to 255 characters.
 */
export const IDENTITY_NAME_LENGTH_MAX = 64

/** Maximum length of a passphrase. A longer passphrase throws a RangeError. */
export const PASSPHRASE_LENGTH_MAX = 1_024

export interface Secrets {
  /** The seed from which the identity's signing keys are derived. */
  readonly root: Uint8Array
  /** The key that encrypts the identity's entries on this device. */
  readonly storageKey: Uint8Array
  /**
   * True if the root was generated on this device. At most one device of an identity is the
   * original, and a derived identity has none.
   */
  readonly isOriginal: boolean
}

/** The public part of a stored identity. */
export interface IdentityMetadata {
  readonly name: string
  /** The identity's peer id, as 32 bytes. */
  readonly id: Uint8Array
  /** True if the secrets are protected by a passphrase. */
  readonly locked: boolean
}

const STORAGE_KEY_BYTES = 32
const SECRETS_BYTES = ROOT_SEED_BYTES + STORAGE_KEY_BYTES + 1

/**
 * Creates the secrets of an identity on this device. Pass `root` if the identity already exists.
 */
export function newSecrets(random: (length: number) => Uint8Array, root?: Uint8Array): Secrets {
  return {
    root: root ?? random(ROOT_SEED_BYTES),
    storageKey: random(STORAGE_KEY_BYTES),
    isOriginal: root === undefined,
  }
}

/** Overwrites the secrets, so that they do not stay in memory. */
export function wipeSecrets({ root, storageKey }: Secrets): void {
  root.fill(0)
  storageKey.fill(0)
}

/** Returns the length of an identity's encrypted secrets. */
export function sealedSecretsLength(locked: boolean): number {
  return SIZES.nonce + SECRETS_BYTES + (locked ? BOX_OVERHEAD_BYTES : 0) + SIZES.tag
}

/** Encrypts an identity's secrets. A passphrase is required if `metadata.locked` is true. */
export async function sealSecrets(
  storageCrypto: StorageCrypto,
  deviceKey: SubtleKey,
  metadata: IdentityMetadata,
  secrets: Secrets,
  passphrase: string | undefined,
): Promise<Uint8Array> {
  const associatedData = encodeMetadata(metadata)
  const originalFlag = Uint8Array.of(secrets.isOriginal ? 1 : 0)
  const plain = concat([secrets.root, secrets.storageKey, originalFlag])

  // The passphrase, if any, is the inner layer of encryption, and the device key the outer one.
  let inner: Uint8Array = plain
  if (passphrase !== undefined) {
    inner = await lockBox(storageCrypto, passphrase, associatedData, plain)
  }

  const iv = storageCrypto.suite.random(SIZES.nonce)
  const sealed = await storageCrypto.subtle.encrypt(aesGcm(iv, associatedData), deviceKey, inner)
  inner.fill(0)
  plain.fill(0)

  return concat([iv, new Uint8Array(sealed)])
}

/** `locked` means that a passphrase is required, but none was given. */
export type OpenProblem = 'damaged' | 'locked' | 'wrong-passphrase'

/** Decrypts an identity's secrets, or returns the reason why that is not possible. */
export async function openSecrets(
  storageCrypto: StorageCrypto,
  deviceKey: SubtleKey,
  metadata: IdentityMetadata,
  sealed: Uint8Array,
  passphrase: string | undefined,
): Promise<Secrets | OpenProblem> {
  if (sealed.length !== sealedSecretsLength(metadata.locked)) {
    return 'damaged'
  }

  const associatedData = encodeMetadata(metadata)
  const algorithm = aesGcm(sealed.subarray(0, SIZES.nonce), associatedData)
  const ciphertext = sealed.subarray(SIZES.nonce)

  const inner = await storageCrypto.subtle.decrypt(algorithm, deviceKey, ciphertext).then(
    (bytes) => new Uint8Array(bytes),
    () => undefined,
  )
  if (inner === undefined) {
    return 'damaged'
  }

  if (metadata.locked && passphrase === undefined) {
    return 'locked'
  }

  // A passphrase for an unlocked identity is an error, because the caller wrongly believes that the
  // identity is protected.
  if (!metadata.locked && passphrase !== undefined) {
    return 'wrong-passphrase'
  }

  const plain =
    passphrase === undefined
      ? inner
      : await unlockBox(storageCrypto, passphrase, associatedData, inner)
  if (plain === undefined) {
    return 'wrong-passphrase'
  }

  const secrets = {
    root: plain.slice(0, ROOT_SEED_BYTES),
    storageKey: plain.slice(ROOT_SEED_BYTES, -1),
    isOriginal: plain.at(-1) === 1,
  }
  inner.fill(0)
  plain.fill(0)

  return secrets
}

function encodeMetadata({ name, id, locked }: IdentityMetadata): Uint8Array {
  return concat([PERSISTENT_IDENTITY_LABEL, Uint8Array.of(0, locked ? 1 : 0), id, utf8(name)])
}

function aesGcm(iv: Uint8Array, additionalData: Uint8Array) {
  return { name: 'AES-GCM', iv, additionalData, tagLength: SIZES.tag * 8 }
}
