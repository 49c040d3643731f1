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
import {
  isUnguessable,
  type PasswordScope,
  passwordSeed,
} from '../../protocol/documents/crypto/password.ts'
import type { Waypost } from '../core/index.ts'
import { type EarlyStorage, requireSubtle } from '../core/internals.ts'
import { FOLDERS } from './storage-keys.ts'

const SEEDS_IN_MEMORY_MAX = 256

type SeedStore = Pick<EarlyStorage, 'storage' | 'suite' | 'network'>
/** A promise stands for a client that is still connecting. It can already open documents. */
type Client = Waypost | Promise<Waypost>

export interface DocumentPassword {
  readonly scope: PasswordScope
  readonly password: string
}

const seedsByClient = new WeakMap<Client, Map<string, Lazy<Uint8Array>>>()

/** Resolves to the seed from this device's storage, from memory, or from the slow derivation. */
export async function loadOrDeriveSeed(
  client: Client,
  store: SeedStore,
  { scope, password }: DocumentPassword,
): Promise<Uint8Array> {
  const key = await storageKey(store, { scope, password })
  const stored = key === undefined ? undefined : await store.storage.get(key)
  if (stored !== undefined) {
    return stored
  }

  const seeds = seedsInMemory(client)
  const memoryKey = JSON.stringify([scope, password])
  const derive = () =>
    passwordSeed(requireSubtle('document passwords'), store.network, scope, password)
  const getSeed = seeds.get(memoryKey) ?? lazy(derive)
  seeds.set(memoryKey, getSeed)

  return getSeed()
}

/** Stores the seed for the next page load, unless its password could be guessed. */
export async function saveSeed(
  store: SeedStore,
  documentPassword: DocumentPassword,
  seed: Uint8Array,
): Promise<void> {
  const key = await storageKey(store, documentPassword)
  if (key !== undefined && (await store.storage.get(key)) === undefined) {
    await store.storage.commit(new Map([[key, seed]]))
  }
}

/** Resolves to the key under which the seed is stored, or undefined if it must not be stored. */
async function storageKey({ suite }: SeedStore, { scope, password }: DocumentPassword) {
  if (!isUnguessable(password)) {
    return undefined
  }

  const hash = await suite.hash.sha256(utf8(JSON.stringify([scope, password])))
  return FOLDERS.password + toBase64url(hash)
}

function seedsInMemory(client: Client): Map<string, Lazy<Uint8Array>> {
  const existing = seedsByClient.get(client)
  if (existing !== undefined) {
    return existing
  }

  const seeds = new BoundedMap<string, Lazy<Uint8Array>>(SEEDS_IN_MEMORY_MAX)
  seedsByClient.set(client, seeds)

  // Once the client has connected, callers pass it instead of the promise, so both must lead to the
  // same cache. A failure to connect is ignored here, because `openDocument()` reports it.
  if (client instanceof Promise) {
    client.then((waypost) => seedsByClient.set(waypost, seeds)).catch(() => {})
  }

  return seeds
}
