// Caches the *seeds* of documents' passwords. A seed is the secret from which a document's keys
// come, and deriving it from the password is slow on purpose.
//
// There are two caches. Each client keeps the seeds that it has derived in memory. The device's
// storage also keeps seeds across page loads, under a fast hash of the password. Whoever reads the
// storage could test guesses against that hash, so we store a seed only if its password cannot be
// guessed.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type Lazy, lazy } from '../../protocol/core/base/promises.ts'
import { isUnguessable } from '../../protocol/core/crypto/passphrase-key.ts'
import { passwordSeed } from '../../protocol/documents/crypto/password.ts'
import { oncePer, type Waypost } from '../core/index.ts'
import { type EarlyStorage, requireSubtle } from '../core/internals.ts'
import { FOLDERS } from './storage-keys.ts'

const SEEDS_IN_MEMORY_MAX = 256

type SeedStore = Pick<EarlyStorage, 'storage' | 'suite' | 'network'>

export interface RoomPassword {
  readonly room: string
  readonly password: string
}

const seedsInMemory = oncePer(
  (_: Waypost) => new BoundedMap<string, Lazy<Uint8Array>>(SEEDS_IN_MEMORY_MAX),
)

/** Resolves to the seed from this device's storage, from memory, or from the slow derivation. */
export async function loadOrDeriveSeed(
  waypost: Waypost,
  store: SeedStore,
  { room, password }: RoomPassword,
): Promise<Uint8Array> {
  const key = await storageKey(store, { room, password })
  const stored = key === undefined ? undefined : await store.storage.get(key)
  if (stored !== undefined) {
    return stored
  }

  const seeds = seedsInMemory(waypost)
  const memoryKey = JSON.stringify([room, password])
  const derive = () =>
    passwordSeed(requireSubtle('document passwords'), store.network, room, password)
  const getSeed = seeds.get(memoryKey) ?? lazy(derive)
  seeds.set(memoryKey, getSeed)

  return getSeed()
}

/** Stores the seed for the next page load, unless its password could be guessed. */
export async function saveSeed(
  store: SeedStore,
  roomPassword: RoomPassword,
  seed: Uint8Array,
): Promise<void> {
  const key = await storageKey(store, roomPassword)
  if (key !== undefined && (await store.storage.get(key)) === undefined) {
    await store.storage.commit(new Map([[key, seed]]))
  }
}

/** Resolves to the key under which the seed is stored, or undefined if it must not be stored. */
async function storageKey({ suite }: SeedStore, { room, password }: RoomPassword) {
  if (!isUnguessable(password)) {
    return undefined
  }

  const hash = await suite.hash.sha256(utf8(JSON.stringify([room, password])))
  return FOLDERS.password + toBase64url(hash)
}
