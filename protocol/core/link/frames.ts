// What a link hands to its carriers, and what is inside a sealed frame. WIRE.md has examples.

import { PRIORITIES, type Priority } from '../base/containers/priority-queue.ts'
import * as t from '../base/formats/basic-codecs.ts'
import { u64 } from '../base/formats/codec.ts'
import { REJECTION } from '../wire/frame-registry.ts'

/** Each lane has its own queue and pace, so none of them waits for another. */
export const LANES = [
  'service', // the client's own messages: signals, room keys and those of features
  'replies', // replies and presence, for which a listener that blocks `messages` may be waiting
  'messages', // the application's messages to this endpoint
  'broadcasts', // its messages to a whole room
  'streams', // byte streams, which have flow control of their own
] as const

export type Lane = (typeof LANES)[number]

/** Names a *sequence*: one priority of a lane, which has its own numbers, order and window. */
export interface SequenceName {
  readonly lane: Lane
  readonly priority: Priority
}

/**
 * A carrier may keep these apart, as WebRTC does with three data channels. `bulk` has the streams,
 * so that they delay nothing else, and `datagram` need not be reliable.
 */
export type CarrierChannel = 'control' | 'bulk' | 'datagram'

/** The frames that carriers take. crypto/pair-keys.ts makes and reads them. */
export const LINK_FRAME = t.union(
  {
    /** Our card, and what we lack: the receiver's key for that card, or also its own card. */
    card: { wants: t.oneOf('nothing', 'key', 'both'), card: t.rest },
    /** A key for the sender's frames, encapsulated to the receiver's card. */
    key: { keyNumber: t.u32, cardNumber: t.u32, ciphertext: t.sized(t.rest), signature: t.rest },
    /** An encrypted packet. The two numbers are its nonce. */
    sealed: { keyNumber: t.u32, counter: t.u48, ciphertext: t.rest },
  },
  { first: 0x30 },
)

export type LinkFrame = t.Infer<typeof LINK_FRAME>

export const CARD = t.record({
  /** An endpoint's later cards have higher numbers. */
  cardNumber: t.u32,
  kemKey: t.sized(t.rest),
  credentials: t.sized(t.rest, t.u8),
  /** The public key of a persistent identity, with its ML-DSA key. Otherwise empty. */
  publicKey: t.sized(t.rest),
  signature: t.rest,
})

const sequence = { lane: t.oneOf(...LANES), priority: t.oneOf(...PRIORITIES) }

/** The sender has stopped sending the fragments before `base`, so nobody should wait for them. */
const base = u64

/** A packet is any number of these parts. */
export const PART = t.union({
  fragment: {
    ...sequence,
    base,
    number: u64,
    /** Where it belongs in its message. An `erased` fragment only takes up its number. */
    place: t.oneOf('only', 'first', 'middle', 'last', 'erased'),
    data: t.sized(t.rest),
  },
  /** Asks for an acknowledgement that repeats the token. */
  probe: { ...sequence, base, token: t.u32 },
  ack: {
    ...sequence,
    /** The first fragment that has not arrived. */
    missing: u64,
    /** The first fragment that has not arrived, or whose message awaits its verdict. */
    unsettled: u64,
    windowBytes: t.u32,
    /** That of the probe which this answers, or 0. */
    token: t.u32,
    /** The settled messages that will not be delivered, by the number of their last fragment. */
    rejected: t.list(t.record({ number: u64, reason: t.code(REJECTION) }), { count: t.u16 }),
  },
  datagram: { number: u64, data: t.sized(t.rest) },
  ping: { sentAt: u64 },
  /** `isRelayUp` is false if the sender has lost the edge, which the edge may not have noticed. */
  pong: { sentAt: u64, isRelayUp: t.flag },
  /** A fragment has overtaken an earlier one, so no acknowledgement can cover it yet. */
  early: { ...sequence, number: u64 },
})

export const PACKET = t.list(PART)

export type Part = t.Infer<typeof PART>
export type PartOf<Kind extends Part['kind']> = Extract<Part, { kind: Kind }>
