// The frames of a topic, between a subscriber and its relay, and between neighbours.
// A frame is type 1, length 2, payload. One message of a socket or link holds several frames.

import { Reader, WireError, Writer } from '../core/base/bytes.ts'
import { IDS_MAX, PEER_BATCH_MAX } from './limits.ts'
import {
  fromHex,
  ID_BYTES,
  parseMessage,
  parseSpeaker,
  SPEAKER_SESSION_BYTES,
  type Speaker,
  type TopicMessage,
  toHex,
} from './message.ts'

export const GROUP_BYTES = 8
const REASONS = ['rate-limited', 'not-allowed', 'stale'] as const
export type RefusalReason = (typeof REASONS)[number]

export type TopicFrame =
  /** `unrelayed`: the relay did not take the message, so each neighbour passes it on. */
  | { readonly kind: 'message' | 'unrelayed'; readonly message: TopicMessage }
  | { readonly kind: 'speaker'; readonly speaker: Speaker }
  | { readonly kind: 'wantSpeaker'; readonly session: string }
  | { readonly kind: 'have' | 'want'; readonly ids: readonly string[] }
  /** Tells a neighbour whether we want bodies or ids, and whether we carry messages. A `hello` gets a `bodies` back. */
  | { readonly kind: 'hello' | 'bodies'; readonly wantsBodies: boolean; readonly isCarrier: boolean }
  /** `edgeKey` signs the speakers of a closed edge. `pass` is for a first visitor. Both may be empty. `node` names the relay object. */
  | {
      readonly kind: 'welcome'
      readonly nowMs: number
      readonly node: string
      readonly edgeKey: Uint8Array
      readonly pass: string
    }
  | { readonly kind: 'size'; readonly size: number }
  /** The rooms in which the subscriber finds its neighbours. */
  | { readonly kind: 'groups'; readonly home: string; readonly visit: string }
  | { readonly kind: 'wantGroups' }
  | {
      readonly kind: 'refused'
      readonly id: string
      readonly reason: RefusalReason
      readonly retryAfterMs: number
    }
  /** Asks the relay for the messages that it got since then. */
  | { readonly kind: 'resume'; readonly sinceMs: number }
  /** Ends the answer to `resume`. */
  | { readonly kind: 'replayed' }
  /** The relay cannot give this subscriber all messages. */
  | { readonly kind: 'missed' }

/** Types begin here, so that no frame of the core looks like one. Append new kinds at the end. */
const FIRST_TYPE = 0xc0
const KINDS: readonly TopicFrame['kind'][] = [
  'message',
  'unrelayed',
  'speaker',
  'wantSpeaker',
  'have',
  'want',
  'hello',
  'bodies',
  'welcome',
  'size',
  'groups',
  'wantGroups',
  'refused',
  'resume',
  'replayed',
  'missed',
]

export function encodeFrames(frames: readonly TopicFrame[]): Uint8Array<ArrayBuffer> {
  const writer = new Writer()
  for (const frame of frames) {
    const payload = payloadOf(frame)
    writer
      .u8(FIRST_TYPE + KINDS.indexOf(frame.kind))
      .u16(payload.length)
      .bytes(payload)
  }
  return writer.done()
}

/** Returns undefined if a frame is malformed, or if a peer's message is beyond `PEER_BATCH_MAX`. */
export function decodeFrames(bytes: Uint8Array, from: 'peer' | 'relay' = 'peer'): TopicFrame[] | undefined {
  if (from === 'peer' && bytes.length > PEER_BATCH_MAX.bytes) return undefined
  let lists = 0
  const reader = new Reader(bytes)
  const frames: TopicFrame[] = []
  try {
    while (reader.remaining > 0) {
      const kind = KINDS[reader.u8() - FIRST_TYPE]
      if (kind === undefined) return undefined
      if (kind === 'have' || kind === 'want') lists++
      if (from === 'peer' && (frames.length >= PEER_BATCH_MAX.frames || lists > PEER_BATCH_MAX.lists))
        return undefined
      const payload = new Reader(reader.bytes(reader.u16()))
      frames.push(frameOf(kind, payload))
      payload.end()
    }
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
  return frames
}

/** Returns as many frames as the ids need. */
export function idFrames(kind: 'have' | 'want', ids: readonly string[]): TopicFrame[] {
  const frames: TopicFrame[] = []
  for (let at = 0; at < ids.length; at += IDS_MAX) frames.push({ kind, ids: ids.slice(at, at + IDS_MAX) })
  return frames
}

function payloadOf(frame: TopicFrame): Uint8Array {
  if ('message' in frame) return frame.message.bytes
  const writer = new Writer()
  switch (frame.kind) {
    case 'speaker':
      return frame.speaker.bytes
    case 'wantSpeaker':
      return fromHex(frame.session)
    case 'have':
    case 'want':
      return fromHex(frame.ids.join(''))
    case 'hello':
    case 'bodies':
      return Uint8Array.of(Number(frame.wantsBodies), Number(frame.isCarrier))
    case 'welcome':
      return writer
        .u64(frame.nowMs)
        .u8(frame.node.length)
        .text(frame.node)
        .u8(frame.edgeKey.length)
        .bytes(frame.edgeKey)
        .text(frame.pass)
        .done()
    case 'size':
      return writer.u32(frame.size).done()
    case 'groups':
      return fromHex(frame.home + frame.visit)
    case 'wantGroups':
    case 'replayed':
    case 'missed':
      return writer.done()
    case 'refused':
      return writer.bytes(fromHex(frame.id)).u8(REASONS.indexOf(frame.reason)).u32(frame.retryAfterMs).done()
    case 'resume':
      return writer.u64(frame.sinceMs).done()
  }
}

function frameOf(kind: TopicFrame['kind'], reader: Reader): TopicFrame {
  const hex = (length: number) => toHex(reader.bytes(length))
  const list = (item: () => string) => {
    const items: string[] = []
    while (reader.remaining > 0 && items.length < IDS_MAX) items.push(item())
    return items
  }
  switch (kind) {
    // Messages and speakers are kept. A copy frees the rest of the batch.
    case 'message':
    case 'unrelayed':
      return { kind, message: parseMessage(reader.rest().slice()) }
    case 'speaker':
      return { kind, speaker: parseSpeaker(reader.rest().slice()) }
    case 'wantSpeaker':
      return { kind, session: hex(SPEAKER_SESSION_BYTES) }
    case 'have':
    case 'want':
      return { kind, ids: list(() => hex(ID_BYTES)) }
    case 'hello':
    case 'bodies':
      return { kind, wantsBodies: reader.u8() !== 0, isCarrier: reader.u8() !== 0 }
    case 'welcome':
      return {
        kind,
        nowMs: reader.u64(),
        node: reader.text(reader.u8()),
        edgeKey: reader.bytes(reader.u8()),
        pass: reader.text(reader.remaining),
      }
    case 'size':
      return { kind, size: reader.u32() }
    case 'groups':
      return { kind, home: hex(GROUP_BYTES), visit: hex(GROUP_BYTES) }
    case 'wantGroups':
    case 'replayed':
    case 'missed':
      return { kind }
    case 'refused':
      return {
        kind,
        id: hex(ID_BYTES),
        reason: REASONS[reader.u8()] ?? 'not-allowed',
        retryAfterMs: reader.u32(),
      }
    case 'resume':
      return { kind, sinceMs: reader.u64() }
  }
}
