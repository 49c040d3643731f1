// Finds the members of a room that the option `to` names. `to` can name one browser tab (by its
// connection id), a peer or a user. The last two can have several tabs in the room.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { To } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { adviceForUserId, belongsTo, describeRecipient, parseRecipient } from '../base/recipient.ts'
import type { MemberList } from './member-list.ts'

interface SearchedRoom {
  readonly name: string
  /** Everyone but this tab. */
  readonly members: MemberList
  readonly self: { readonly endpoint: Endpoint }
}

/** True if `to` names exactly this tab, rather than its peer or its user. */
export function namesTab(to: To, tab: Endpoint): boolean {
  return parseRecipient(to).connectionId === tab.connectionId && belongsTo(tab, to)
}

/** Returns the other members that `to` names. Throws `peer-unreachable` if there are none. */
export function requireRecipients(room: SearchedRoom, to: To): readonly KnownMember[] {
  const recipients = listCandidates(room.members, to).filter((member) => belongsTo(member, to))
  if (recipients.length === 0) {
    throw notInRoomError(room, to)
  }

  return recipients
}

function listCandidates(members: MemberList, to: To): readonly KnownMember[] {
  const { connectionId } = parseRecipient(to)
  if (connectionId === undefined) {
    return members.current
  }

  // If the tab that `to` names has left, no other tab takes its place.
  const entry = members.entryOf(connectionId)
  return entry !== undefined && members.isCurrent(connectionId) ? [entry.member] : []
}

function notInRoomError({ name, self }: SearchedRoom, to: To): WaypostError {
  const { endpoint } = self
  const isForOneTab = Boolean(parseRecipient(to).connectionId)
  const includesUs = isForOneTab ? namesTab(to, endpoint) : belongsTo(endpoint, to)
  if (includesUs) {
    return new WaypostError('peer-unreachable', '`to` names nobody in the room but this tab', {
      hint: 'A tab can send itself only messages and requests, with `to: room.self`.',
    })
  }

  const mayBeUserId = typeof to === 'string' && !isPeerId(to)
  return new WaypostError(
    'peer-unreachable',
    `${describeRecipient(to)} is not in the room '${name}'`,
    mayBeUserId ? { hint: adviceForUserId(to) } : {},
  )
}
