// Keeps the random secret that tells this device apart from the user's others, which all have the
// same identity. users.ts derives the device's id from it. It is not included in backups, and the
// other devices never learn it.

import { PEER_ID_BYTES } from '../../protocol/core/identity/peer-id.ts'
import { type FeatureHost, withLock } from '../core/index.ts'

/** The name under which this device's secret is stored, and of the lock for creating it. */
const DEVICE_SECRET_KEY = 'device'

export async function getOrCreateDeviceSecret({
  storage,
  suite,
}: FeatureHost): Promise<Uint8Array> {
  const known = await storage.get(DEVICE_SECRET_KEY)
  if (known !== undefined) {
    return known
  }

  // Another tab may create the secret at the same time, so we look again under the lock.
  return withLock(storage, DEVICE_SECRET_KEY, async () => {
    const secret = (await storage.get(DEVICE_SECRET_KEY)) ?? suite.random(PEER_ID_BYTES)
    await storage.commit(new Map([[DEVICE_SECRET_KEY, secret]]))
    return secret
  })
}
