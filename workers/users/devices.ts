// Lists the devices of the caller's *identity*, the key pair that all of a user's devices share.
// The list itself belongs to the feature that provides a `DeviceStore`, which is mail.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { EdgeContext } from '../core/feature.ts'
import * as s from '../core/schema.ts'
import { callerId, callerMayReplace } from './caller.ts'
import type { UserRefusal } from './refusals.ts'

export const Device = s.object(
  {
    id: s.peerId,
    name: s.text(),
    loggedInAtMs: s.optional<number | undefined>(s.ms),
    enrolledAtMs: s.ms,
    seenAtMs: s.ms,
    replacedAtMs: s.optional(s.described('When another device took its mailbox', s.ms)),
  },
  'Device',
)

/**
 * The one list of an identity's devices. Mail keeps it, because a device's position in the list
 * selects its mailbox.
 */
export interface DeviceStore {
  list(c: EdgeContext, owner: PeerId): Promise<readonly s.TypeOf<typeof Device>[]>
  /** Adds a device, unless it is listed already. Resolves to the reason if it is refused. */
  add(c: EdgeContext, owner: PeerId, device: string): Promise<UserRefusal | undefined>
  /** Opens a mailbox in which mail waits for the first device of an identity that has none. */
  prepare(c: EdgeContext, owner: PeerId): Promise<void>
  /** Removes a device, deletes its mail, and closes its mailbox's socket with `reason`. */
  remove(
    c: EdgeContext,
    owner: PeerId,
    device: string,
    reason: 'device-removed' | 'identity-replaced',
  ): Promise<void>
  /** Removes all devices of a replaced identity, and refuses further mail for it. */
  retire(c: EdgeContext, owner: PeerId): Promise<void>
}

declare module '../core/feature.ts' {
  interface EdgeFeature {
    readonly devices?: DeviceStore
  }
}

/** Returns undefined if the edge runs without mail, and so tracks no devices. */
export function findDeviceStore(c: EdgeContext): DeviceStore | undefined {
  return c.get('features').find((feature) => feature.devices)?.devices
}

/** The answer also says whether the caller's token allows replacing the identity. */
export async function listDevices(c: EdgeContext): Promise<Response> {
  const devices = await findDeviceStore(c)?.list(c, callerId(c))
  return c.json({ devices: devices ?? [], mayReplace: callerMayReplace(c) })
}
