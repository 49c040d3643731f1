// Encodes and decodes the frames with which two peers negotiate a WebRTC connection. They travel
// over the peers' link. A page loads this file with the code for direct connections.
//
// In each frame, `connection` names the RTCPeerConnection, and `round` counts its offers.

import * as t from '../base/basic-codecs.ts'
import { DECLINE } from './frame-registry.ts'

const sessionDescription = { connection: t.u32, round: t.u32, sdp: t.text }

/** The fields of each kind of frame, in the order in which they are written. */
const SIGNAL_LAYOUTS = {
  offer: sessionDescription,
  answer: sessionDescription,
  candidates: { connection: t.u32, candidates: t.list(t.sized(t.text)) },
  decline: { connection: t.u32, reason: t.code(DECLINE) },
}

const FRAMES = t.union(SIGNAL_LAYOUTS, { first: 0x40 })

export type SignalFrame = t.Infer<typeof FRAMES>

export type SignalOf<Kind extends SignalFrame['kind']> = Extract<SignalFrame, { kind: Kind }>

export function encodeSignal(frame: SignalFrame): Uint8Array<ArrayBuffer> {
  return t.encode(FRAMES, frame)
}

/** Returns undefined if the frame is malformed, or is not one of the negotiation. */
export function tryDecodeSignal(bytes: Uint8Array): SignalFrame | undefined {
  return t.tryDecode(FRAMES, bytes)
}
