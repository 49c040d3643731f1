// Defines how a join travels in the WebSocket upgrade request, from the client to the Worker and on
// to the room.
//
// A client offers its `join` frame and its pass as WebSocket subprotocols. A client without a pass
// offers a signed pass request instead. The Worker checks that the pass belongs to the peer in the
// frame. It then forwards the frame to the room, in a header that only the Worker can set, so the
// room never has to trust the client.

import * as t from '../base/basic-codecs.ts'
import { fromBase64url, toBase64url } from '../base/encoding.ts'
import {
  FRAME,
  JOIN_SUBPROTOCOL_PREFIX,
  PASS_SUBPROTOCOL_PREFIX,
  SUBPROTOCOL,
} from '../wire/frame-registry.ts'
import type { JoinFrame } from '../wire/frames.ts'
import { JOIN } from '../wire/join-frame.ts'

const JOIN_FRAME = t.union({ join: JOIN }, { numbers: FRAME })

/**
 * Returns the subprotocols that a client offers: the protocol's name, its join, and either its pass
 * or a pass request.
 */
export function joinSubprotocols(join: JoinFrame, pass: string): string[] {
  return [
    SUBPROTOCOL,
    JOIN_SUBPROTOCOL_PREFIX + toBase64url(t.encode(JOIN_FRAME, join)),
    PASS_SUBPROTOCOL_PREFIX + pass,
  ]
}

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
    if (!token.startsWith(JOIN_SUBPROTOCOL_PREFIX)) continue
    const bytes = fromBase64url(token.slice(JOIN_SUBPROTOCOL_PREFIX.length))
    return bytes && t.tryDecode(JOIN_FRAME, bytes)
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
