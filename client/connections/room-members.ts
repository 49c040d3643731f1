// Describes the members of the application's rooms for forwarder-table.ts, which finds who needs a
// forwarder and who can be one.

import type { RoomMember } from '../../protocol/connections/forwarder-table.ts'
import { toEndpointKey } from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { type FeatureHost, nowMs } from '../core/index.ts'
import { getLinks, getLinkTuning, getRooms } from '../core/internals.ts'

/** Returns the members of all our rooms, by endpoint key. It is empty unless `roomRelays` is on. */
export function describeRoomMembers(
  host: FeatureHost,
  settings: ConnectionSettings,
): Map<string, RoomMember> {
  const rooms = getRooms(host)
  const links = getLinks(host)
  const tuning = getLinkTuning(host)
  const members = new Map<string, RoomMember>()

  if (settings.roomRelays === 'off') {
    return members
  }

  for (const room of rooms.all) {
    for (const member of room.members) {
      // A direct link counts only if something has arrived on it recently.
      const link = links.find(member)
      const isResponsive =
        link?.directAliveAtMs !== undefined && nowMs() - link.directAliveAtMs < settings.suspectMs
      const directMs = isResponsive ? link.roundTripMs : undefined

      // A peer that is in several of our rooms is cut off only if none of them reaches it.
      const earlier = members.get(toEndpointKey(member))
      const isCutOffInOtherRooms = earlier?.isCutOff ?? true

      members.set(toEndpointKey(member), {
        rooms: [...(earlier?.rooms ?? []), room.name],
        isCutOff: isCutOffInOtherRooms && room.isCutOff(member),
        directMs,
        ...tuning.getQuality(member),
      })
    }
  }

  return members
}
