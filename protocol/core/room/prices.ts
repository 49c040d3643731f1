// Computes how much a frame counts against its sender's rate limits. The room enforces these costs,
// and clients use the same functions to stay within the limits.

import { PEER_ID_BYTES } from '../identity/peer-id.ts'
import { FRAME, SESSION_BYTES } from '../wire/frame-registry.ts'
import { APPEND_BYTE_FACTOR, TOKEN_COST } from './server/limits.ts'

/** The tokens that a frame costs on top of the message that carries it. */
export function extraTokenCost(frame: Uint8Array, memberCount: () => number): number {
  switch (frame[0]) {
    case FRAME.append:
    case FRAME.broadcast:
    case FRAME.metadata:
    case FRAME.sweep:
      return TOKEN_COST.delivery * memberCount()

    case FRAME.awaiting:
      // Each endpoint that the frame lists costs as much as one delivery.
      return (TOKEN_COST.delivery * frame.length) / (PEER_ID_BYTES + SESSION_BYTES)

    case FRAME.passWanted:
      return TOKEN_COST.pass

    default:
      return 0
  }
}

/** The bandwidth that a frame costs on top of its length. */
export function extraByteCost(frame: Uint8Array): number {
  const isReadByAll = frame[0] === FRAME.append || frame[0] === FRAME.metadata
  return isReadByAll ? (APPEND_BYTE_FACTOR - 1) * frame.length : 0
}
