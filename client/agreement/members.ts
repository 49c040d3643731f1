// Turns the application's list of members into peer ids, and chooses the device that holds each
// member's vote.

import { sortPeers } from '../../protocol/agreement/crypto/wire.ts'
import { type Ledger, ORIGINAL_DEVICE } from '../../protocol/agreement/ledger.ts'
import { MEMBERS_MAX } from '../../protocol/agreement/limits.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { checkPeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { SESSION_BYTES } from '../../protocol/core/wire/frame-registry.ts'
import type { Endpoint, FeatureHost, Waypost } from '../core/index.ts'
import { usersOf } from '../users/index.ts'
import type { MemberList } from './api.ts'

export function checkMembers(what: string, members: MemberList): void {
  if (!Array.isArray(members))
    throw new TypeError(`${what}: members must be an array of peer ids or { userId }`)
  for (const member of members) if (typeof member?.userId !== 'string') checkPeerId(member)
  const { size } = new Set(members)
  if (size === 0 || size > MEMBERS_MAX)
    throw new RangeError(
      `${what}: an agreement must have 1 to ${MEMBERS_MAX} members, not ${size}; other peers can read it without being members`,
    )
}

/**
 * Resolves to each member's peer id, followed by the ids of any identities that it has replaced.
 */
export function idsOf(waypost: Waypost, members: MemberList): Promise<[string, ...string[]][]> {
  const resolve = async (member: MemberList[number]): Promise<[string, ...string[]]> => {
    if (typeof member === 'string') return [member]
    const { id, previousIds } = await usersOf(waypost).find(member.userId)
    return [id, ...previousIds]
  }
  return Promise.all(members.map(resolve))
}

/**
 * Resolves to the members in canonical order, and to the device of each. Current members keep their
 * device. A new member gets the one that is in the room, or else the one that the directory saw
 * last, or else the one that generated its identity.
 */
export async function listOf(
  { waypost, self, links }: FeatureHost,
  members: MemberList,
  others: readonly Endpoint[],
  ledger?: Ledger,
) {
  const present = new Map<string, string>(
    [...others, self].map(({ id, connectionId }) => [id, connectionId]),
  )
  const ofAbsent = async (peer: string) => {
    const deviceId = links.isEdgeClosed ? await usersOf(waypost).lastDeviceOf(peer) : undefined
    return deviceId === undefined ? ORIGINAL_DEVICE : nameOf(deviceId)
  }
  const value = sortPeers((await idsOf(waypost, members)).map(([id]) => id))
  return {
    value,
    devices: await Promise.all(
      value.map((peer) => ledger?.deviceOf(peer) ?? present.get(peer) ?? ofAbsent(peer)),
    ),
  }
}

/**
 * Resolves to true if a name from `listOf` refers to this device. An ephemeral identity has no
 * other device.
 */
export async function isThisDevice({ waypost, self }: FeatureHost, name: string): Promise<boolean> {
  const { isOwnConnection } = self
  return (
    !isOwnConnection ||
    (await isOwnConnection(name)) ||
    name === nameOf(await usersOf(waypost).deviceId())
  )
}

/**
 * Shortens a device id to the size of a connection id. The first bit is set, because the original
 * device owns every name without it.
 */
function nameOf(deviceId: string): string {
  const [first = 0, ...rest] = parsePeerId(deviceId).subarray(0, SESSION_BYTES)
  return toBase64url(Uint8Array.of(first | 0x80, ...rest))
}
