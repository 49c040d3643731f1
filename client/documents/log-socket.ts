// Opens the WebSocket over which a document syncs with the edge, and reports its frames and
// failures to a listener (log-sync.ts). The first request travels in the handshake as a
// subprotocol, which saves a round trip.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { SocketEnd } from '../../protocol/core/reconnecting-socket/types.ts'
import { parseDocumentFrame, READ_SUBPROTOCOL_PREFIX } from '../../protocol/documents/frames.ts'
import type { EdgeAccess } from '../core/index.ts'
import type { LogSocket, SocketListener } from './sync-types.ts'

const DOCUMENT_PING_MS = 10_000

/** If the socket ends for one of these reasons, the client tries again later. */
const TEMPORARY: readonly SocketEnd[] = ['room-full', 'superseded', 'pass-refused']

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
    subprotocols: (_pass, forJoin) => [
      ...forJoin,
      READ_SUBPROTOCOL_PREFIX + toBase64url(listener.connecting()),
    ],
    onMessage: (bytes) => {
      const frame = parseDocumentFrame(bytes)
      if (frame === undefined) {
        return
      }

      socket.markAccepted(DOCUMENT_PING_MS)
      listener.received(frame)
    },
    onLost: () => listener.lost(),
    onEnd: (error, reason) =>
      listener.lost({
        error,
        isPermanent: !TEMPORARY.includes(reason),
        isBan: reason === 'blacklisted',
      }),
  })

  socket.start()
  return socket
}
