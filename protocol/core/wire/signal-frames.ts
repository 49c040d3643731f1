// The *signals* with which two peers negotiate a direct connection. They are service messages of
// the peers' link, so they are encrypted, and arrive once and in order.
//
// `connection` is a random number that the offerer gives to each connection.

import * as t from '../base/formats/basic-codecs.ts'
import { DECLINE } from './frame-registry.ts'

const description = { connection: t.u32, sdp: t.text }

/** The fields of each kind of signal, in the order in which they are written. */
const SIGNAL_LAYOUTS = {
  offer: description,
  answer: description,
  candidate: { connection: t.u32, candidate: t.text },
  decline: { connection: t.u32, reason: t.code(DECLINE) },
  /** Describes the sender's network. Only the feature `connections` sends and reads it. */
  profile: { json: t.text },
}

const SIGNAL = t.union(SIGNAL_LAYOUTS, { first: 0x40 })

export type SignalFrame = t.Infer<typeof SIGNAL>

export type SignalOf<Kind extends SignalFrame['kind']> = Extract<SignalFrame, { kind: Kind }>

export function encodeSignal(frame: SignalFrame): Uint8Array<ArrayBuffer> {
  return t.encode(SIGNAL, frame)
}

/** Returns undefined if the signal is malformed. */
export function tryDecodeSignal(bytes: Uint8Array): SignalFrame | undefined {
  return t.tryDecode(SIGNAL, bytes)
}
