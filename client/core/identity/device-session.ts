// Starts a session that this device can recognize later. Other peers see our connection id in a
// room, so they can use it to name one particular device of an identity without asking us first.
// Agreements assign votes to devices in this way.
//
// The first bit of a connection id is 0 on the device that generated the identity, and 1 on all
// others. The original device therefore needs to store nothing, while the others store each id that
// they have used.

import { fromBase64url } from '../../../protocol/core/base/encoding.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import type { Identity as Peer } from '../../../protocol/core/identity/keys.ts'
import { type Identity, withSession } from './identity.ts'
import type { Storage } from './storage.ts'

const isOfOriginal = (connectionId: string) => (fromBase64url(connectionId)?.[0] ?? 0x80) < 0x80

export async function withDeviceSession(
  suite: Suite,
  peer: Peer,
  isOriginal: boolean,
  storage: Storage,
): Promise<Identity> {
  let identity = await withSession(suite, peer)
  while (isOfOriginal(identity.connectionId) !== isOriginal)
    identity = await withSession(suite, peer)
  if (isOriginal) return { ...identity, isOwnConnection: async (id) => isOfOriginal(id) }
  const stored = storage.commit(new Map([[`connections/${identity.connectionId}`, NO_BYTES]]))
  // A full disk must not prevent connecting. `isOwnConnection` reports the failure.
  stored.catch(() => {})
  const isOwnConnection = (id: string) =>
    stored.then(() => storage.get(`connections/${id}`)).then(Boolean)
  return { ...identity, isOwnConnection }
}
