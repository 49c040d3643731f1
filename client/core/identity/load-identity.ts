// Prepares a persistent identity for one client, once its stored secrets have been decrypted.

import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { FEATURE_KEY_LABEL, identityFromRoot } from '../../../protocol/core/identity/root-key.ts'
import { type Identity, withSession } from './identity.ts'
import { storageAfterReplacement } from './key-storage.ts'
import { PassStore } from './pass-store.ts'
import type { Storage } from './storage.ts'
import type { UnlockedIdentity } from './stored-identity.ts'

interface LoadedIdentity {
  /** The current key, with a new session for this client. */
  readonly identity: Identity
  /** The keys that it has replaced. */
  readonly former: readonly Identity[]
  /** The part of the identity's storage that the current key uses. */
  readonly storage: Storage
  /** Keeps the credentials that edges issue to this key. */
  readonly passes: PassStore
}

export async function loadIdentity(
  suite: Suite,
  { storage: wholeStorage, secrets, signer }: Omit<UnlockedIdentity, 'id'>,
  formerRoots: readonly Uint8Array[],
): Promise<LoadedIdentity> {
  // Features derive their own keys from the feature key, so that they never see the root.
  const withFeatureKey = async (identity: Identity, root: Uint8Array) => ({
    ...identity,
    featureKey: await suite.hash.hmac(root, FEATURE_KEY_LABEL),
  })

  const current = await withDeviceSession(suite, signer, secrets.isOriginal, wholeStorage)
  const identity = await withFeatureKey(current, secrets.root)

  const formerIdentities = await Promise.all(
    formerRoots.map(async (root) => {
      const formerSigner = await identityFromRoot(suite, root)
      return withFeatureKey(await withSession(suite, formerSigner), root)
    }),
  )

  // The current key is among the former ones if it has come back, as it does after the application
  // has once supplied a wrong secret.
  const former = formerIdentities.filter(({ id }) => id !== identity.id)

  const hasHadOtherKeys = formerRoots.length > 0
  const storage = hasHadOtherKeys
    ? await storageAfterReplacement(wholeStorage, identity.id)
    : wholeStorage

  return { identity, former, storage, passes: new PassStore(storage) }
}

// ---- this device's sessions ---------------------------------------------------------------------
//
// Other peers see a connection id in a room, so they can use it to name one particular device of an
// identity without asking us first. The feature `agreement` assigns votes to devices in this way.
// The device must then be able to recognize the id as its own.
//
// The first bit of a connection id is 0 on the device that generated the identity, and 1 on all
// others. The original device can therefore recognize its ids without storing anything. The other
// devices store the ids that they have used recently, and keep an id permanently once
// `isOwnConnection` has been asked about it.

/**
 * How many recent connection ids a device stores. Each page load uses one, so a device that has
 * been given a vote must open that agreement within this many page loads.
 */
export const RECENT_CONNECTIONS_MAX = 500

const COUNT_KEY = 'connections/count'
const RECENT_FOLDER = 'connections/recent/'
const PERMANENT_FOLDER = 'connections/named/'

const FIRST_BIT = 0x80

function belongsToOriginalDevice(connectionId: string): boolean {
  const firstByte = fromBase64url(connectionId)?.[0]
  return firstByte !== undefined && firstByte < FIRST_BIT
}

/** `isOriginal` is true on the device that generated the identity. */
export async function withDeviceSession(
  suite: Suite,
  signer: Signer,
  isOriginal: boolean,
  storage: Storage,
): Promise<Identity> {
  // Draw sessions until the first bit of the connection id is right.
  let identity = await withSession(suite, signer)
  while (belongsToOriginalDevice(identity.connectionId) !== isOriginal) {
    identity = await withSession(suite, signer)
  }

  if (isOriginal) {
    return { ...identity, isOwnConnection: async (id) => belongsToOriginalDevice(id) }
  }

  const storing = storeConnection(storage, identity.connectionId)

  // A full disk must not prevent connecting. `isOwnConnection` reports the failure.
  storing.catch(() => {})

  const isOwnConnection = (id: string) => storing.then(() => recognizeConnection(storage, id))
  return { ...identity, isOwnConnection }
}

/**
 * Stores a connection id under the next sequence number, and deletes the oldest. Tabs that start
 * together may get the same number, which is harmless because the key also contains the id.
 */
async function storeConnection(storage: Storage, id: string): Promise<void> {
  const storedCount = await storage.get(COUNT_KEY)
  const count = storedCount === undefined ? 0 : t.decode(t.u32, storedCount)
  const changes = new Map<string, Uint8Array | undefined>([
    [COUNT_KEY, t.encode(t.u32, count + 1)],
    [`${RECENT_FOLDER}${count}/${id}`, NO_BYTES],
  ])

  // Delete the ids that are no longer recent.
  if (count >= RECENT_CONNECTIONS_MAX) {
    const oldest = await storage.list(`${RECENT_FOLDER}${count - RECENT_CONNECTIONS_MAX}/`)
    for (const [key] of oldest) {
      changes.set(key, undefined)
    }
  }

  await storage.commit(changes)
}

/** Resolves to true if this device has used the id, and then keeps the id permanently. */
async function recognizeConnection(storage: Storage, id: string): Promise<boolean> {
  if ((await storage.get(PERMANENT_FOLDER + id)) !== undefined) {
    return true
  }

  const recent = await storage.list(RECENT_FOLDER)
  const isOwn = recent.some(([key]) => key.endsWith(`/${id}`))
  if (isOwn) {
    await storage.commit(new Map([[PERMANENT_FOLDER + id, NO_BYTES]]))
  }

  return isOwn
}
