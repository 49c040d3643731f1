// The frames of a topic, used both between a subscriber and its relay and between neighbours. Each
// frame has a type (1 byte), a length (2 bytes) and a payload. One message on a socket or link may
// hold several frames.

import { Reader } from '../../core/base/formats/bytes.ts'
import * as t from '../../core/base/formats/codec.ts'
import { IDS_MAX, PEER_BATCH_MAX } from './limits.ts'
import {
  CERTIFICATE_ID_BYTES,
  PERMIT,
  parseCertificate,
  parseMessage,
  TOPIC_MESSAGE_ID_BYTES,
} from './message.ts'

export const GROUP_BYTES = 8

const REASONS = ['rate-limited', 'not-allowed', 'stale'] as const
export type RefusalReason = (typeof REASONS)[number]

/**
 * Messages and certificates outlive their batch. They are parsed from a copy, so that the rest of
 * the batch can be freed.
 */
function copyingCodec<Value extends { readonly bytes: Uint8Array }>(
  parse: (bytes: Uint8Array) => Value,
) {
  const decode = (payload: Uint8Array) => parse(payload.slice())
  const encode = (value: Value) => value.bytes
  return t.mapped(t.rest, decode, encode)
}

export const MESSAGE = copyingCodec(parseMessage)
/** These two are preceded by their length, in one byte. */
const SHORT_TEXT = t.sized(t.text, t.u8)
const SHORT_BYTES = t.sized(t.rest, t.u8)
const ID_LIST = t.list(t.hex(TOPIC_MESSAGE_ID_BYTES), { max: IDS_MAX })
/**
 * `wantsBodies` asks a neighbour for whole messages instead of only their ids. `isForwarder` means
 * that the sender is a subscriber that passes on the messages of others.
 */
const MODE_FIELDS = { wantsBodies: t.flag, isForwarder: t.flag }
/** Unknown reasons from later protocol versions are decoded as `not-allowed`. */
const REASON = t.mapped(
  t.u8,
  (index): RefusalReason => REASONS[index] ?? 'not-allowed',
  (name) => REASONS.indexOf(name),
)

/**
 * Types start at 0xc0, so that they cannot be confused with the core's frames. Append new kinds at
 * the end.
 */
const FRAME = t.union(
  {
    // These four travel in any direction, except that `flood` is only for neighbours.

    /** A published message. */
    message: { message: MESSAGE },
    /**
     * A message that subscribers must forward to each other, because it may not reach them through
     * the relay. A publisher sends this if its relay is silent, or no neighbour has announced it.
     */
    flood: { message: MESSAGE },
    /** A certificate, sent before its first message or in response to `wantCertificate`. */
    certificate: { certificate: copyingCodec(parseCertificate) },
    wantCertificate: { certificateId: t.hex(CERTIFICATE_ID_BYTES) },

    // Between neighbours.

    /** States that the sender has these messages. A neighbour can request them with `want`. */
    have: { ids: ID_LIST },
    /** Requests messages that a neighbour has announced. */
    want: { ids: ID_LIST },
    /** Tells a new neighbour our mode. The neighbour responds with its own, in `mode`. */
    hello: MODE_FIELDS,
    /** States our mode without asking for an answer. It is sent again whenever that changes. */
    mode: MODE_FIELDS,

    // Between the relay and a subscriber. Only `wantGroups` and `resume` come from the subscriber.

    /**
     * The relay's first frame on a socket, which states the edge's time. `edgeKey` is the public
     * key with which an edge that requires tokens endorses publishers and signs permits, and `pass`
     * is a newly issued admission pass. Either may be empty. A large topic has a tree of relays,
     * and `node` is this relay's place in it.
     */
    welcome: {
      nowMs: t.u64,
      node: SHORT_TEXT,
      edgeKey: SHORT_BYTES,
      pass: t.text,
    },
    /** The number of subscribers. */
    size: { size: t.u32 },
    /** The subscriber stays in its `home` group, and only visits the `temporary` one. */
    groups: { home: t.hex(GROUP_BYTES), temporary: t.hex(GROUP_BYTES) },
    /** Asks for new groups, because the topic's size has changed. */
    wantGroups: {},
    /** The relay did not accept a message. */
    refused: { id: t.hex(TOPIC_MESSAGE_ID_BYTES), reason: REASON, retryAfterMs: t.u32 },
    /** Asks the relay to replay the messages that it has received since this time. */
    resume: { sinceMs: t.u64 },
    /** Marks the end of a replay. */
    replayed: {},
    /** The relay was unable to deliver some messages to this subscriber. */
    missed: {},

    // Between neighbours, if a publisher wants proof that its messages have arrived.

    /** The publisher asks which of these messages the neighbour has. */
    confirm: { ids: ID_LIST },
    /** The neighbour's answer. */
    confirmed: { ids: ID_LIST },

    // From a subscriber to the relay.

    /** Wakes the relay, so that it removes the subscribers that have stopped pinging. */
    sweep: {},

    // From the relay to a subscriber.

    /** The relay has already accepted this message, so its sender can stop resending it. */
    duplicate: { id: t.hex(TOPIC_MESSAGE_ID_BYTES) },

    // Only on an edge that requires tokens.

    /** Proves that a subscriber may read. The relay issues it, and neighbours verify it. */
    permit: { permit: PERMIT },
    /** Asks a neighbour to show its permit. */
    wantPermit: {},
  },
  { first: 0xc0, length: t.u16 },
)
export type TopicFrame = t.Infer<typeof FRAME>

const FRAMES = t.list(FRAME)

export function encodeFrames(frames: readonly TopicFrame[]): Uint8Array<ArrayBuffer> {
  return t.encode(FRAMES, frames)
}

/** Returns undefined if a frame is malformed, or if a peer's batch exceeds `PEER_BATCH_MAX`. */
export function decodeFrames(
  bytes: Uint8Array,
  from: 'peer' | 'relay' = 'peer',
): TopicFrame[] | undefined {
  if (from === 'peer' && bytes.length > PEER_BATCH_MAX.bytes) {
    return undefined
  }

  return t.unlessMalformed(() => {
    const reader = new Reader(bytes)
    const frames: TopicFrame[] = []
    let idLists = 0

    while (reader.remaining > 0) {
      const frame = FRAME.read(reader)
      frames.push(frame)

      if ('ids' in frame) {
        idLists++
      }

      const exceedsLimits = frames.length > PEER_BATCH_MAX.frames || idLists > PEER_BATCH_MAX.lists
      if (from === 'peer' && exceedsLimits) {
        return undefined
      }
    }

    return frames
  })
}

/** Splits the ids into frames of at most `IDS_MAX` ids each. */
export function idFrames(kind: 'have' | 'want' | 'confirm', ids: readonly string[]): TopicFrame[] {
  const frames: TopicFrame[] = []
  for (let start = 0; start < ids.length; start += IDS_MAX) {
    frames.push({ kind, ids: ids.slice(start, start + IDS_MAX) })
  }

  return frames
}
