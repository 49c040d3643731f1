// The frames that the edge sends on the socket of an agreement. Peers send their messages
// (crypto/wire.ts) without such a frame around them.

import * as t from '../../core/base/formats/codec.ts'
import { peerIdCodec } from '../../core/identity/peer-id-codec.ts'

/** The type bytes start here, so that they differ from that of the core's refusal frame. */
const FIRST_FRAME_TYPE = 0xa0

export const EDGE_FRAME = t.union(
  {
    /** Encoded messages. */
    batch: { messages: t.list(t.sized(t.rest, t.u32)) },
    /**
     * The first frame on a socket. `edge` is the id with which the edge signs, and `pass` is the
     * peer's new admission pass, if it got one. `founding` is the proposal that created the
     * agreement. If there is none yet, it is empty, and a second welcome follows once there is.
     */
    welcome: { edge: peerIdCodec, pass: t.sized(t.text, t.u8), founding: t.rest },
  },
  { first: FIRST_FRAME_TYPE },
)
export type Welcome = Extract<t.Infer<typeof EDGE_FRAME>, { kind: 'welcome' }>

export function encodeBatch(messages: readonly Uint8Array[]): Uint8Array {
  return t.encode(EDGE_FRAME, { kind: 'batch', messages })
}
