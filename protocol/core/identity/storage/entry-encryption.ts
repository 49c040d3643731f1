// Encrypts the entries that an identity stores on its device. As in any key-value store, each
// entry has a *key*, which is a path such as `outbox/carol/17` and is not a cryptographic key.
//
//   key    each segment of the path is encoded separately, and the results are joined by '/':
//          '0' ‖ 16 digits   for a whole number, so that numbers keep their order
//          '1' ‖ base64url( HMAC( HMAC key; path up to this segment )[0..16) )   for any other text
//   entry  iv 12 ‖ AES-256-GCM( values key; length of the key 2 ‖ key ‖ value;
//                               the encrypted key as associated data ) 16
//
// An entry is stored under its encrypted key, and fails to decrypt if it is moved to another path.
// An old entry that is restored at its original path does decrypt, because nothing on the device
// can detect a rollback. IVs are random, which is safe for up to 2^32 writes per identity. That is
// ten writes per second for thirteen years.

import { BoundedMap } from '../../base/bounded-map.ts'
import { concat, utf8 } from '../../base/bytes.ts'
import * as t from '../../base/codec.ts'
import { toBase64url } from '../../base/encoding.ts'
import type { Subtle, SubtleKey } from '../../crypto/subtle-crypto.ts'
import { SIZES } from '../../crypto/suite.ts'
import { STORED_KEYS_LABEL, STORED_VALUES_LABEL } from '../root-key.ts'
import type { StorageCrypto } from './passphrase-encryption.ts'

export interface EntryEncryption {
  /**
   * Returns the encrypted form of a key. For a key that ends in '/', returns the common prefix of
   * all encrypted keys below it.
   */
  encryptKey(key: string): Promise<string>
  seal(encryptedKey: string, entry: Uint8Array): Promise<Uint8Array>
  /** Decrypts an entry. Returns undefined if the entry was not encrypted for this storage key. */
  open(encryptedKey: string, sealed: Uint8Array): Promise<Uint8Array | undefined>
}

const SEGMENT_MAC_BYTES = 16
const NUMBER_DIGITS = 16
/** Larger numbers lose precision in JavaScript, so they are treated as text. */
const WHOLE_NUMBER = /^(0|[1-9]\d{0,14})$/
/** Each mail has a short-lived folder, so a larger cache would mostly hold deleted ones. */
const CACHED_FOLDERS_MAX = 64

export async function entryEncryption(
  { subtle, suite }: StorageCrypto,
  storageKey: Uint8Array,
): Promise<EntryEncryption> {
  const { hash, random } = suite

  // One cryptographic key hides the paths, and another the values. Both derive from `storageKey`.
  const importKey = async (label: Uint8Array, algorithm: object, ...usages: string[]) => {
    const bytes = await hash.expand(storageKey, label, SIZES.aeadKey)
    const key = await subtle.importKey('raw', bytes, algorithm, false, usages)
    bytes.fill(0)

    return key
  }

  const [hmacKey, valuesKey] = await Promise.all([
    importKey(STORED_KEYS_LABEL, { name: 'HMAC', hash: 'SHA-256' }, 'sign'),
    importKey(STORED_VALUES_LABEL, { name: 'AES-GCM' }, 'encrypt', 'decrypt'),
  ])

  return {
    encryptKey: keyEncryptor(subtle, hmacKey),

    async seal(encryptedKey, entry) {
      const iv = random(SIZES.nonce)
      const ciphertext = await subtle.encrypt(aesGcm(iv, encryptedKey), valuesKey, entry)
      return concat([iv, new Uint8Array(ciphertext)])
    },

    open(encryptedKey, sealed) {
      const iv = sealed.subarray(0, SIZES.nonce)
      const ciphertext = sealed.subarray(SIZES.nonce)

      return subtle.decrypt(aesGcm(iv, encryptedKey), valuesKey, ciphertext).then(
        (entry) => new Uint8Array(entry),
        () => undefined,
      )
    },
  }
}

function aesGcm(iv: Uint8Array, encryptedKey: string) {
  return { name: 'AES-GCM', iv, additionalData: utf8(encryptedKey), tagLength: SIZES.tag * 8 }
}

function keyEncryptor(subtle: Subtle, hmacKey: SubtleKey): EntryEncryption['encryptKey'] {
  // Most keys share a few folders, so we cache the encrypted form of those.
  const folders = new BoundedMap<string, Promise<string>>(CACHED_FOLDERS_MAX)

  async function encryptKey(key: string): Promise<string> {
    const nameStart = key.lastIndexOf('/') + 1
    const folder = key.slice(0, nameStart)
    const name = key.slice(nameStart)

    const encryptedFolder = folder === '' ? '' : await encryptFolder(folder)
    const encryptedName = name === '' ? '' : await encryptSegment(key, name)
    return encryptedFolder + encryptedName
  }

  /** The folder and the result both end in a slash. */
  function encryptFolder(folder: string): Promise<string> {
    let encrypted = folders.get(folder)
    encrypted ??= encryptKey(folder.slice(0, -1)).then((encryptedKey) => `${encryptedKey}/`)

    folders.set(folder, encrypted)
    return encrypted
  }

  /** The MAC covers the whole path, so equal names in different folders look unrelated. */
  async function encryptSegment(path: string, segment: string): Promise<string> {
    if (WHOLE_NUMBER.test(segment)) {
      return `0${segment.padStart(NUMBER_DIGITS, '0')}`
    }

    const mac = new Uint8Array(await subtle.sign('HMAC', hmacKey, utf8(path)))
    return `1${toBase64url(mac.subarray(0, SEGMENT_MAC_BYTES))}`
  }

  return encryptKey
}

const ENTRY = t.record({ key: t.sized(t.text), value: t.rest })

/** Copies the key and the value, so the caller may modify the value afterwards. */
export function encodeEntry(key: string, value: Uint8Array): Uint8Array {
  return t.encode(ENTRY, { key, value })
}

export function decodeEntry(entry: Uint8Array): readonly [key: string, value: Uint8Array] {
  const { key, value } = t.decode(ENTRY, entry)
  return [key, value]
}
