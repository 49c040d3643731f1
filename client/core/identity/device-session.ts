// Starts a session that this device can recognize later. Other peers see our connection id in a
// room, so they can use it to name one particular device of an identity without asking us first.
// Agreements assign votes to devices in this way.
//
// The first bit of a connection id is 0 on the device that generated the identity, and 1 on all
// others. The original device therefore needs to store nothing, while the others store the ids that
// they have used recently. An id that turns out to name the device somewhere is kept for good.

import * as t from '../../../protocol/core/base/basic-codecs.ts'
import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Identity as Peer } from '../../../protocol/core/identity/keys.ts'
import { type Identity, withSession } from './identity.ts'
import type { Storage } from './storage.ts'

/** How many page loads a device has in which to open an agreement that has given it a vote. */
export const RECENT_CONNECTIONS_MAX = 500

const COUNT = 'connections/count'
const RECENT = 'connections/recent/'
const NAMED = 'connections/named/'

const isOfOriginal = (connectionId: string) => (fromBase64url(connectionId)?.[0] ?? 0x80) < 0x80

export async function withDeviceSession(
  suite: Suite,
  peer: Peer,
  isOriginal: boolean,
  storage: Storage,
): Promise<Identity> {
  let identity = await withSession(suite, peer)
  while (isOfOriginal(identity.connectionId) !== isOriginal) {
    identity = await withSession(suite, peer)
  }

  if (isOriginal) {
    return { ...identity, isOwnConnection: async (id) => isOfOriginal(id) }
  }

  const stored = storeConnection(storage, identity.connectionId)

  // A full disk must not prevent connecting. `isOwnConnection` reports the failure.
  stored.catch(() => {})

  const isOwnConnection = (id: string) => stored.then(() => recognizeConnection(storage, id))
  return { ...identity, isOwnConnection }
}

/** Tabs that start together may get the same number, which is harmless because their ids differ. */
async function storeConnection(storage: Storage, id: string): Promise<void> {
  const storedCount = await storage.get(COUNT)
  const count = storedCount === undefined ? 0 : t.decode(t.u32, storedCount)
  const changes = new Map<string, Uint8Array | undefined>([
    [COUNT, t.encode(t.u32, count + 1)],
    [`${RECENT}${count}/${id}`, NO_BYTES],
  ])

  if (count >= RECENT_CONNECTIONS_MAX) {
    for (const [key] of await storage.list(`${RECENT}${count - RECENT_CONNECTIONS_MAX}/`)) {
      changes.set(key, undefined)
    }
  }

  await storage.commit(changes)
}

async function recognizeConnection(storage: Storage, id: string): Promise<boolean> {
  if ((await storage.get(NAMED + id)) !== undefined) {
    return true
  }

  const recent = await storage.list(RECENT)
  const isOwn = recent.some(([key]) => key.endsWith(`/${id}`))
  if (isOwn) {
    await storage.commit(new Map([[NAMED + id, NO_BYTES]]))
  }

  return isOwn
}
