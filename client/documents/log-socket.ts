// Keeps the socket to a document's log open.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { SocketEnd } from '../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { parseDocumentFrame, READ_SUBPROTOCOL_PREFIX } from '../../protocol/documents/frames.ts'
import { DOCUMENT_PING_MS } from '../../protocol/documents/limits.ts'
import type { EdgeAccess } from '../core/index.ts'
import type { KeptSocket, SocketListener } from './log-sync.ts'

/** These end a socket, but a later one may be accepted. */
const TEMPORARY: readonly SocketEnd[] = ['room-full', 'superseded', 'pass-refused']

export function openLogSocket(edge: EdgeAccess, id: string, listener: SocketListener): KeptSocket {
  const socket = edge.createSocket({
    path: `v1/documents/${id}`,
    subprotocols: (pass) => [
      SUBPROTOCOL,
      READ_SUBPROTOCOL_PREFIX + toBase64url(listener.connecting()),
      PASS_SUBPROTOCOL_PREFIX + pass,
    ],
    received: (bytes) => {
      const frame = parseDocumentFrame(bytes)
      if (frame === undefined) return
      socket.accepted(DOCUMENT_PING_MS)
      listener.received(frame)
    },
    lost: () => listener.lost(),
    ended: (error, reason) => listener.lost({ error, isPermanent: !TEMPORARY.includes(reason) }),
  })
  socket.start()
  return socket
}
