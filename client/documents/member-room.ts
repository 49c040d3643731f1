// A hidden room in which members that edit together meet. So they have direct links when the edge goes away, and know each other's rights.
//
// A tab that leaves the room still counts as a member while we are linked to it, because it may only have lost the edge. On a closed edge it
// may also have lost its access. There it only counts until we are in the room ourselves and see that it is missing.

import { MEMBERS_PREFIX } from '../../protocol/core/base/names.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id.ts'
import { NO_BYTES } from '../../protocol/documents/entry.ts'
import { openHolder } from '../connections/index.ts'
import { type Endpoint, hostOf, nowMs, type SelectiveRoom, setAlarm, type Waypost } from '../core/index.ts'
import type { Replica } from './replica.ts'

/** A newcomer connects to this many members. Updates travel on from there. */
const LINKS_MAX = 3

/** Resolves to a function that leaves the room. */
export async function joinMemberRoom(
  waypost: Waypost,
  { membership, log }: Replica,
  name: string,
  changed: (tab: Endpoint, isMember: boolean) => void,
): Promise<() => void> {
  const members = new Map<string, Endpoint>()
  const { links } = hostOf(waypost, 'documents')
  const departed = new Map<string, Endpoint>()
  let isInterrupted = false
  const forgetDeparted = () => {
    for (const tab of departed.values()) {
      if (links.of(tab)?.isReachable && (isInterrupted || tab.access === undefined)) continue
      departed.delete(tab.connectionId)
      changed(tab, false)
    }
  }
  const hold = (tab: Endpoint): unknown => holder.hold(tab, () => room.connect(tab))
  const holder = await openHolder(waypost, {
    changed: (tab, state) => {
      // A timer, unlike a microtask, lets the frames arrive that would end the link's silence.
      if (state === 'failed') setAlarm(nowMs(), () => members.has(tab.connectionId) && hold(tab))
    },
    leastUseful: ([oldest]) => oldest,
  })
  const room: SelectiveRoom = links.joinRoom({
    name: MEMBERS_PREFIX + name,
    metadata: NO_BYTES,
    joinTimeoutMs: Number.POSITIVE_INFINITY,
    accept: async (member) => {
      await log.idle
      if (!room.has(member)) return false
      const { id, connectionId } = member
      // The roster is checked for each message, because a newcomer can be here before its entry.
      departed.delete(connectionId)
      changed(member, true)
      const isMember = membership.hasPassword || membership.roster.find(parsePeerId(id)) !== undefined
      if (isMember) members.set(connectionId, { id, connectionId })
      return isMember
    },
    joined: () => {
      for (const tab of [...members.values()].slice(-LINKS_MAX)) hold(tab)
    },
    memberLeft: (tab) => {
      members.delete(tab.connectionId)
      departed.set(tab.connectionId, tab)
      forgetDeparted()
    },
    interrupted: (isNow) => {
      isInterrupted = isNow
      forgetDeparted()
    },
    // The edge refused the room for good, so nothing would tell us of a revoked member. Updates still go through the log.
    closed: () => {
      for (const tab of [...members.values(), ...departed.values()]) changed(tab, false)
    },
  })
  return () => {
    room.leave()
    holder.close()
  }
}
