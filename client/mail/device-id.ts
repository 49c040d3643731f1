// The id of this device. All tabs of the identity share it, and backups do not contain it.

import { PEER_ID_BYTES } from '../../protocol/core/identity/peer-id.ts'
import type { FeatureHost } from '../core/index.ts'
import { DEVICE } from './storage.ts'

export async function openDeviceId({ storage, suite }: FeatureHost): Promise<Uint8Array> {
  const known = await storage.get(DEVICE)
  if (known !== undefined) return known
  const unlock = await storage.lock(DEVICE)
  try {
    const id = (await storage.get(DEVICE)) ?? suite.random(PEER_ID_BYTES)
    await storage.commit(new Map([[DEVICE, id]]))
    return id
  } finally {
    unlock()
  }
}
