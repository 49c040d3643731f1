// Defines how a join travels in the WebSocket upgrade request, from the client to the Worker and on
// to the room.
//
// A client offers its `join` frame and its pass as WebSocket subprotocols. A client without a pass
// offers a signed pass request instead. The Worker checks that the pass belongs to the peer in the
// frame. It then forwards the frame to the room, in a header that only the Worker can set, so the
// room never has to trust the client.

import { fromBase64url } from '../base/encoding.ts'
import {
  JOIN_SUBPROTOCOL_PREFIX,
  PASS_SUBPROTOCOL_PREFIX,
  SUBPROTOCOL,
} from '../wire/frame-registry.ts'
import { type JoinFrame, tryDecode } from '../wire/frames.ts'

export { joinSubprotocols } from '../wire/join-request.ts'

/** The admitted `join` frame in base64url. */
export const JOIN_HEADER = 'x-waypost-join'
/**
 * A pass that the Worker has just issued to the peer, which the room sends along with the welcome.
 */
export const NEW_PASS_HEADER = 'x-waypost-new-pass'

/** The peer's region (protocol/core/edge/regions.ts). Empty if the platform does not know it. */
export const REGION_HEADER = 'x-waypost-region'

export function offeredJoin(offered: string | null | undefined): JoinFrame | undefined {
  for (const part of (offered ?? '').split(',')) {
    const token = part.trim()
    if (!token.startsWith(JOIN_SUBPROTOCOL_PREFIX)) {
      continue
    }

    const bytes = fromBase64url(token.slice(JOIN_SUBPROTOCOL_PREFIX.length))
    const frame = bytes && tryDecode(bytes)
    return frame?.kind === 'join' ? frame : undefined
  }

  return undefined
}

/** Returns undefined unless exactly one pass is offered. */
export function offeredPass(offered: string | null | undefined): string | undefined {
  const parts = (offered ?? '').split(',').map((part) => part.trim())
  const passes = parts.filter((part) => part.startsWith(PASS_SUBPROTOCOL_PREFIX))
  return passes.length === 1 ? passes[0]?.slice(PASS_SUBPROTOCOL_PREFIX.length) : undefined
}

/** Returns true if the client speaks this version of the protocol. */
export function offersWaypost(offered: string | null | undefined): boolean {
  return (offered ?? '').split(',').some((part) => part.trim() === SUBPROTOCOL)
}
