// Keeps the socket to an agreement's log open.

import { decodeEdgeFrame, type Welcome } from '../../protocol/agreement/crypto/wire.ts'
import { AGREEMENT_PING_MS } from '../../protocol/agreement/limits.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { FRAME, REFUSAL } from '../../protocol/core/wire/frame-registry.ts'
import type { FeatureHost, FeatureSocket } from '../core/index.ts'

export interface EdgeListener {
  received(frame: Welcome | readonly Uint8Array[]): void
  lost(): void
  /** The last call. */
  ended(error: WaypostError): void
}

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
      // After reconnecting, we would only send the refused proposal again.
      if (bytes[0] === FRAME.refusal && bytes[1] === REFUSAL.quota) {
        socket.close()
        return listener.ended(
          new WaypostError('quota', 'the edge cannot store the agreement, because a quota is used up'),
        )
      }
      const frame = tryDecode(bytes)
      if (frame === undefined) return
      if (!Array.isArray(frame)) socket.accepted(AGREEMENT_PING_MS, frame.pass)
      listener.received(frame)
    },
    lost: () => listener.lost(),
    ended: (error) => listener.ended(error),
  })
  return socket
}

/** A refusal is a frame of the core. The close that follows it says the same. */
function tryDecode(bytes: Uint8Array): Welcome | Uint8Array[] | undefined {
  try {
    return decodeEdgeFrame(bytes)
  } catch {
    return undefined
  }
}
