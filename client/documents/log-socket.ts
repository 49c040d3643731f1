// Opens the WebSocket over which a document syncs with the edge, and reports its frames and
// failures to a listener (log-sync.ts). The first request travels in the handshake as a
// subprotocol, which saves a round trip.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { SocketEnd } from '../../protocol/core/reconnecting-socket/types.ts'
import { parseDocumentFrame, READ_SUBPROTOCOL_PREFIX } from '../../protocol/documents/frames.ts'
import type { EdgeAccess } from '../core/index.ts'
import type { LogSocket, SocketListener } from './sync-types.ts'

const PING_INTERVAL_MS = 10_000

/** If the socket ends for one of these reasons, the client tries again later. */
const TEMPORARY_ENDS: readonly SocketEnd[] = ['room-full', 'superseded', 'pass-refused']

/** `scope` is the room or document that the token must allow, if any. */
export function openLogSocket(
  edge: EdgeAccess,
  path: string,
  scope: string | undefined,
  listener: SocketListener,
): LogSocket {
  const socket = edge.createSocket({
    path,
    scope,
    subprotocols: (_pass, joinSubprotocols) => {
      const firstFrame = listener.beginAttempt()
      return [...joinSubprotocols, READ_SUBPROTOCOL_PREFIX + toBase64url(firstFrame)]
    },
    onMessage: (bytes) => {
      const frame = parseDocumentFrame(bytes)
      if (frame === undefined) {
        return
      }

      // The edge sends no welcome, so any valid frame shows that it has accepted the socket.
      socket.markAccepted(PING_INTERVAL_MS)
      listener.onFrame(frame)
    },
    onLost: () => listener.onLost(),
    onEnd: (error, reason) =>
      listener.onLost({
        error,
        isPermanent: !TEMPORARY_ENDS.includes(reason),
        isBan: reason === 'blacklisted',
      }),
  })

  socket.start()
  return socket
}
