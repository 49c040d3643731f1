
import { tryDecode } from '../../protocol/core/base/codec.ts'
import { EDGE_FRAME, type EdgeFrame } from '../../protocol/agreement/crypto/wire.ts'
import { AGREEMENT_PING_MS } from '../../protocol/agreement/limits.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { FRAME, REFUSAL } from '../../protocol/core/wire/frame-registry.ts'
import type { FeatureHost, FeatureSocket } from '../core/index.ts'

export interface EdgeListener {
  received(frame: EdgeFrame): void
  lost(): void
  /** The socket has closed for good. No further calls follow. */
  ended(error: WaypostError): void
}

/** Creates the reconnecting socket to the agreement's log at the edge. */
export function edgeConnection(
  host: FeatureHost,
  room: string,
  tag: string,
  listener: EdgeListener,
): FeatureSocket {
  const path = `v1/agreements/${encodeURIComponent(room)}${tag && `?tag=${tag}`}`
  const socket = host.createSocket({
    path,
    room,
    received: (bytes) => {
      // Reconnecting is pointless, because we would just resend the refused proposal.
      if (bytes[0] === FRAME.refusal && bytes[1] === REFUSAL.quota) {
        socket.close()
        return listener.ended(
          new WaypostError('quota', 'the edge cannot store the agreement, because a quota is used up'),
        )
      }
      const frame = tryDecode(EDGE_FRAME, bytes)
      if (frame === undefined) return // Other refusals are followed by a close with the same code.
      if (frame.kind === 'welcome') socket.accepted(AGREEMENT_PING_MS, frame.pass)
      listener.received(frame)
    },
    lost: () => listener.lost(),
    ended: (error) => listener.ended(error),
  })
  return socket
}
