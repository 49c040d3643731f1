// Defines how a join travels in the WebSocket upgrade request, from the client to the Worker and on
// to the room.
//
// A client offers its `join` frame and its pass as WebSocket subprotocols. A client without a pass
// offers a signed pass request instead. The Worker checks that the pass belongs to the peer in the
// frame. It then forwards the frame to the room, in a header that only the Worker can set, so the
// room never has to trust the client.

import { fromBase64url } from '../core/base/formats/encoding.ts'
import {
  JOIN_SUBPROTOCOL_PREFIX,
  PASS_SUBPROTOCOL_PREFIX,
  SESSION_BYTES,
  SUBPROTOCOL,
} from '../core/wire/frame-registry.ts'
import { type JoinFrame, tryDecode } from '../core/wire/frames.ts'
import {
  type SubprotocolHeader,
  splitSubprotocols,
  valuesWithPrefix,
} from '../core/wire/subprotocols.ts'

export { joinSubprotocols } from '../core/wire/join-request.ts'

/** The admitted `join` frame in base64url. */
export const JOIN_HEADER = 'x-waypost-join'

/** A pass that the Worker has just issued. The room sends it to the peer with the welcome. */
export const NEW_PASS_HEADER = 'x-waypost-new-pass'

/** The peer's region (protocol/core/edge/regions.ts). Empty if the platform does not know it. */
export const REGION_HEADER = 'x-waypost-region'

/**
 * A session secret has 16 random bytes, and may end with a public key (../core/identity/keys.ts).
 */
const SESSION_SECRET_BYTES_MAX = SESSION_BYTES + 32

export function offersJoin(header: SubprotocolHeader): boolean {
  return valuesWithPrefix(header, JOIN_SUBPROTOCOL_PREFIX).length > 0
}

/** Returns undefined if the client offers no join, or a malformed one. */
export function offeredJoin(header: SubprotocolHeader): JoinFrame | undefined {
  const [encoded] = valuesWithPrefix(header, JOIN_SUBPROTOCOL_PREFIX)
  if (encoded === undefined) {
    return undefined
  }

  const bytes = fromBase64url(encoded)
  const frame = bytes && tryDecode(bytes)
  if (frame?.kind !== 'join') {
    return undefined
  }

  const { length } = frame.session
  return length >= SESSION_BYTES && length <= SESSION_SECRET_BYTES_MAX ? frame : undefined
}

/** Returns undefined unless exactly one pass is offered. */
export function offeredPass(header: SubprotocolHeader): string | undefined {
  const passes = valuesWithPrefix(header, PASS_SUBPROTOCOL_PREFIX)
  return passes.length === 1 ? passes[0] : undefined
}

/** Returns true if the client speaks this version of the protocol. */
export function offersWaypost(header: SubprotocolHeader): boolean {
  return splitSubprotocols(header).includes(SUBPROTOCOL)
}
