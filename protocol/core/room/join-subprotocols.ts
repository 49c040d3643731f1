// The client's half of an upgrade request. upgrade-headers.ts has the edge's half.

import { toBase64url } from '../base/encoding.ts'
import { encode } from '../wire/codec.ts'
import { JOIN_SUBPROTOCOL_PREFIX, PASS_SUBPROTOCOL_PREFIX, SUBPROTOCOL } from '../wire/frame-registry.ts'
import type { JoinFrame } from '../wire/frames.ts'

/** Returns the subprotocols that a client offers: the protocol's name, its join, and its pass or its request for one. */
export function joinSubprotocols(join: JoinFrame, pass: string): string[] {
  return [SUBPROTOCOL, JOIN_SUBPROTOCOL_PREFIX + toBase64url(encode(join)), PASS_SUBPROTOCOL_PREFIX + pass]
}
