// Interprets the WebSocket close code with which a member's socket has closed.

import { CLOSE_GOING_AWAY, CLOSE_NORMAL, CLOSE_REVOKED } from '../../wire/frame-registry.ts'
import type { MemberDirectory, RemovalReason } from './host-interface.ts'
import { type ConnectedMember, hasSentOnSocket } from './member.ts'

/** Returns `lost` if the member may reconnect, and `closed` or `revoked` if it has left. */
export function removalReason(
  closeCode: number,
  member: ConnectedMember,
  directory: MemberDirectory,
): RemovalReason {
  switch (closeCode) {
    case CLOSE_NORMAL:
      return 'closed'

    case CLOSE_REVOKED: {
      // The client says that it has lost its access. That makes the others replace the room's key.
      // On an edge without access control, any member could force this at will, so there it is an
      // ordinary leave.
      const hadAccess = directory.getAccessFrame(member).length > 0
      return hadAccess ? 'revoked' : 'closed'
    }

    case CLOSE_GOING_AWAY: {
      // A browser uses this code when a tab closes, but also for a handshake that the page has
      // abandoned in order to try again. So it is a leave only if the client has used the socket.
      // The join itself counts as the first ping, so we look for a later one.
      const hasPinged = directory.lastPingMs(member) > member.joinedAtMs
      return hasSentOnSocket(member) || hasPinged ? 'closed' : 'lost'
    }

    default:
      return 'lost'
  }
}
