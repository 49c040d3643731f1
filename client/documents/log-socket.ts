// Keeps the socket to a document's log open.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { SocketEnd } from '../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../../protocol/core/wire/frame-registry.ts'
import { parseDocumentFrame, READ_SUBPROTOCOL_PREFIX } from '../../protocol/documents/frames.ts'
import type { EdgeAccess } from '../core/index.ts'
import type { LogSocket, SocketListener } from './log-sync.ts'

const DOCUMENT_PING_MS = 10_000

/** Refusals that are worth retrying later. */
const TEMPORARY: readonly SocketEnd[] = ['room-full', 'superseded', 'pass-refused']

export function openLogSocket(edge: EdgeAccess, id: string, listener: SocketListener): LogSocket {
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
