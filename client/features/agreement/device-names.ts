// Chooses the device from which a member of an agreement votes, and recognizes our own.
//
// All devices of a member share its key, so two of them could sign conflicting votes. A member list
// therefore names one device for each *validator*, which is a member who votes.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../../protocol/core/wire/frame-registry.ts'
import { ORIGINAL_DEVICE } from '../../../protocol/features/agreement/epoch.ts'
import type { Ledger } from '../../../protocol/features/agreement/ledger.ts'
import { getUsers } from '../../features/users/index.ts'
import type { Endpoint, FeatureHost } from '../../host/index.ts'

/**
 * How a member list names a device. It is one of three things:
 *
 * - the id of one of the device's connections, if the device was in the room
 * - its device id, shortened to the same size, if only the edge's user directory knows it
 * - `ORIGINAL_DEVICE`, which means the device that generated the member's identity
 */
export type DeviceName = string

const DEVICE_NAME_BYTES = SESSION_BYTES

/**
 * Prefers the device that votes now, then one in the room, then the one that was used last.
 * `others` are the other endpoints in the room. A new agreement has no `ledger` yet.
 */
export async function chooseDevice(
  { waypost, self, edge }: FeatureHost,
  validator: string,
  others: readonly Endpoint[],
  ledger: Ledger | undefined,
): Promise<DeviceName> {
  const current = ledger?.votingDevice(validator)
  if (current !== undefined) {
    return current
  }

  const present = [...others, self].findLast(({ id }) => id === validator)
  if (present !== undefined) {
    return present.connectionId
  }

  // Only an edge with user accounts knows which device a member used last.
  const deviceId = edge.checksAccess ? await getUsers(waypost).findLastDevice(validator) : undefined
  return deviceId === undefined ? ORIGINAL_DEVICE : toDeviceName(deviceId)
}

/** Resolves to true if the device that a member list names is the one on which we run. */
export async function isThisDevice(
  { waypost, self }: FeatureHost,
  name: DeviceName,
): Promise<boolean> {
  // Only a persistent identity has this function. An ephemeral one has no other device.
  const { isOwnConnection } = self
  if (isOwnConnection === undefined) {
    return true
  }

  if (await isOwnConnection(name)) {
    return true
  }

  const deviceId = await getUsers(waypost).deviceId()
  return name === toDeviceName(deviceId)
}

/**
 * Shortens a device id to a name. The original device takes every name whose first bit is 0 for one
 * of its own connection ids, so we set that bit.
 */
function toDeviceName(deviceId: string): DeviceName {
  const [first = 0, ...rest] = parsePeerId(deviceId).subarray(0, DEVICE_NAME_BYTES)
  return toBase64url(Uint8Array.of(first | 0x80, ...rest))
}
