// Encrypts the entries that an identity stores on its device. An entry has a value, and a *path*
// such as `outbox/carol/17`. It is stored under its *hidden path*, in which each segment is
// replaced:
//
// - A whole number becomes '0' and the number padded to 16 digits, so numbers keep their order.
// - Any other text becomes '1' and an HMAC of the path up to there, cut to 16 bytes, in base64url.
//
// An HMAC cannot be reversed, so the real path is encrypted along with the value, by AES-256-GCM:
//
//   plaintext         the length of the path (2 bytes), the path, and the value
//   associated data   the hidden path, so that an entry that is moved fails to decrypt
//   stored bytes      the IV (12 bytes), the ciphertext, and the tag (16 bytes)
//
// An old entry that is restored at its original path does decrypt, because nothing on the device
// can detect a rollback. IVs are random, which is safe for up to 2^32 writes per identity. That is
// ten writes per second for thirteen years.

import { BoundedMap } from '../../base/containers/bounded-map.ts'
import { concat, utf8 } from '../../base/formats/bytes.ts'
import * as t from '../../base/formats/codec.ts'
import { toBase64url } from '../../base/formats/encoding.ts'
import type { Subtle, SubtleKey } from '../../crypto/subtle-crypto.ts'
import { SIZES } from '../../crypto/suite.ts'
import { STORED_KEYS_LABEL, STORED_VALUES_LABEL } from '../root-key.ts'
import type { StorageCrypto } from './passphrase-encryption.ts'

export interface EntryEncryption {
  /** For a path that ends in '/', returns the common prefix of all hidden paths below it. */
  hidePath(path: string): Promise<string>
  seal(hiddenPath: string, entry: Uint8Array): Promise<Uint8Array>
  /** Decrypts an entry. Returns undefined if it is damaged, or was sealed under another path. */
  open(hiddenPath: string, sealed: Uint8Array): Promise<Uint8Array | undefined>
}

const SEGMENT_MAC_BYTES = 16
/** The stored format has room for any safe integer. */
const NUMBER_DIGITS = 16
/** Some numbers of 16 digits lose precision in JavaScript, so we treat all of those as text. */
const WHOLE_NUMBER = /^(0|[1-9]\d{0,14})$/
/** Each mail has a short-lived folder, so a larger cache would mostly hold deleted ones. */
const CACHED_FOLDERS_MAX = 64

export async function entryEncryption(
  { subtle, suite }: StorageCrypto,
  storageKey: Uint8Array,
): Promise<EntryEncryption> {
  const { hash, random } = suite

  // One key hides the paths, and another the values. Both derive from `storageKey`.
  const importKey = async (label: Uint8Array, algorithm: object, ...usages: string[]) => {
    const bytes = await hash.expand(storageKey, label, SIZES.aeadKey)
    const key = await subtle.importKey('raw', bytes, algorithm, false, usages)
    bytes.fill(0)

    return key
  }

  const [pathsKey, valuesKey] = await Promise.all([
    importKey(STORED_KEYS_LABEL, { name: 'HMAC', hash: 'SHA-256' }, 'sign'),
    importKey(STORED_VALUES_LABEL, { name: 'AES-GCM' }, 'encrypt', 'decrypt'),
  ])

  return {
    hidePath: createPathHider(subtle, pathsKey),

    async seal(hiddenPath, entry) {
      const iv = random(SIZES.nonce)
      const ciphertext = await subtle.encrypt(aesGcm(iv, hiddenPath), valuesKey, entry)
      return concat([iv, new Uint8Array(ciphertext)])
    },

    open(hiddenPath, sealed) {
      const iv = sealed.subarray(0, SIZES.nonce)
      const ciphertext = sealed.subarray(SIZES.nonce)

      return subtle.decrypt(aesGcm(iv, hiddenPath), valuesKey, ciphertext).then(
        (entry) => new Uint8Array(entry),
        () => undefined,
      )
    },
  }
}

function aesGcm(iv: Uint8Array, hiddenPath: string) {
  return { name: 'AES-GCM', iv, additionalData: utf8(hiddenPath), tagLength: SIZES.tag * 8 }
}

function createPathHider(subtle: Subtle, pathsKey: SubtleKey): EntryEncryption['hidePath'] {
  // Most paths share a few folders, so we cache the hidden form of those.
  const folders = new BoundedMap<string, Promise<string>>(CACHED_FOLDERS_MAX)

  async function hidePath(path: string): Promise<string> {
    const nameStart = path.lastIndexOf('/') + 1
    const folder = path.slice(0, nameStart)
    const name = path.slice(nameStart)

    const hiddenFolder = folder === '' ? '' : await hideFolder(folder)
    const hiddenName = name === '' ? '' : await hideSegment(path, name)
    return hiddenFolder + hiddenName
  }

  /** The folder and the result both end in a slash. */
  function hideFolder(folder: string): Promise<string> {
    let hidden = folders.get(folder)
    hidden ??= hidePath(folder.slice(0, -1)).then((hiddenPath) => `${hiddenPath}/`)

    folders.set(folder, hidden)
    return hidden
  }

  /** The MAC covers the whole path, so equal names in different folders look unrelated. */
  async function hideSegment(path: string, segment: string): Promise<string> {
    if (WHOLE_NUMBER.test(segment)) {
      return `0${segment.padStart(NUMBER_DIGITS, '0')}`
    }

    const mac = new Uint8Array(await subtle.sign('HMAC', pathsKey, utf8(path)))
    return `1${toBase64url(mac.subarray(0, SEGMENT_MAC_BYTES))}`
  }

  return hidePath
}

const ENTRY = t.record({ path: t.sized(t.text), value: t.rest })

/** Copies the path and the value, so the caller may modify the value afterwards. */
export function encodeEntry(path: string, value: Uint8Array): Uint8Array {
  return t.encode(ENTRY, { path, value })
}

export function decodeEntry(entry: Uint8Array): readonly [path: string, value: Uint8Array] {
  const { path, value } = t.decode(ENTRY, entry)
  return [path, value]
}
