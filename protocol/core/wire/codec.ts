// encode and decode for every frame of the registry. A layout names the fields of a frame in their order, each with its type. decode throws
// WireError and nothing else.

import { nameOf, Reader, WireError, Writer } from '../base/bytes.ts'
import {
  DECLINE,
  FRAME,
  type FrameKind,
  LANE,
  LEFT,
  PAYLOAD_AT,
  PEER_BYTES,
  REFUSAL,
  REJECTION,
  SESSION_BYTES,
  UNDELIVERABLE,
} from './frame-registry.ts'
import type { Frame, LinkDataFrame, RejectedMessage, RosterMember } from './frames.ts'

interface Type<Value> {
  write(value: Value, to: Writer): unknown
  read(from: Reader): Value
}

/** The fields of a frame or of a part of it, in the order in which they are written. */
type Fields<Value> = { readonly [Name in Exclude<keyof Value, 'kind'>]: Type<Value[Name]> }

export function encode(frame: Frame): Uint8Array<ArrayBuffer> {
  const to = new Writer().u8(FRAME[frame.kind])
  const layout: Type<Frame> = LAYOUTS[frame.kind]
  layout.write(frame, to)
  return to.done()
}

/** Returns the frame in two parts if it carries data, so that the data is not copied. */
export function encodeInPieces(frame: Frame): readonly Uint8Array[] {
  return frame.kind === 'linkData'
    ? [encode({ ...frame, fragment: NOTHING }), frame.fragment]
    : [encode(frame)]
}

const NOTHING = new Uint8Array()

/** Makes a relay frame without copying its payload: writes the header over the free bytes in front of it. */
export function relayInPlace(address: number, payload: Uint8Array): Uint8Array {
  const frame = new Uint8Array(payload.buffer, payload.byteOffset - PAYLOAD_AT, PAYLOAD_AT + payload.length)
  const view = new DataView(frame.buffer, frame.byteOffset, PAYLOAD_AT)
  view.setUint8(0, FRAME.relay)
  view.setUint32(1, address)
  return frame
}

/** Byte fields are views of the input. */
export function decode(bytes: Uint8Array): Frame {
  if (bytes.length === 0) throw new WireError('empty')
  const from = new Reader(bytes)
  const type = from.u8()
  const kind = nameOf(FRAME, type)
  if (kind === undefined) throw new WireError('unknown-type')
  const layout: Type<Frame> = LAYOUTS[kind]
  const frame = layout.read(from)
  if (kind !== 'welcome') from.end() // A later version may add fields to `welcome`.
  return frame
}

export function tryDecode(bytes: Uint8Array): Frame | undefined {
  try {
    return decode(bytes)
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}

const u8: Type<number> = { write: (value, to) => to.u8(value), read: (from) => from.u8() }
const u32: Type<number> = { write: (value, to) => to.u32(value), read: (from) => from.u32() }
const rest: Type<Uint8Array> = { write: (value, to) => to.bytes(value), read: (from) => from.rest() }
const text: Type<string> = { write: (value, to) => to.text(value), read: (from) => from.text(from.remaining) }
const flag: Type<boolean> = {
  write: (value, to) => to.u8(value ? 1 : 0),
  read: (from) => {
    const value = from.u8()
    if (value > 1) throw new WireError('bad-value')
    return value === 1
  },
}

const bytes = (length: number): Type<Uint8Array> => ({ ...rest, read: (from) => from.bytes(length) })

/** A number that stands for a name. */
function code<Name extends string>(table: Readonly<Record<Name, number>>): Type<Name> {
  return { write: (name, to) => to.u8(table[name]), read: (from) => named(table, from.u8()) }
}

function named<Name extends string>(table: Readonly<Record<Name, number>>, number: number): Name {
  const name = nameOf(table, number)
  if (name === undefined) throw new WireError('bad-value')
  return name
}

/** Its length in two bytes, and the value. */
function sized<Value>(type: Type<Value>): Type<Value> {
  return {
    write: (value, to) => {
      const inner = new Writer()
      type.write(value, inner)
      to.u16(inner.length).bytes(inner.done())
    },
    read: (from) => type.read(new Reader(from.bytes(from.u16()))),
  }
}

/** As many values as there are, to the end. */
function list<Value>(type: Type<Value>): Type<readonly Value[]> {
  return {
    write: (values, to) => {
      for (const value of values) type.write(value, to)
    },
    read: (from) => {
      const values: Value[] = []
      while (from.remaining > 0) values.push(type.read(from))
      return values
    },
  }
}

function record<Value extends object>(fields: Fields<Value>, kind?: FrameKind): Type<Value> {
  const types = Object.entries(fields) as [keyof Value, Type<unknown>][]
  return {
    write: (value, to) => {
      for (const [name, type] of types) type.write(value[name], to)
    },
    read: (from) => {
      const value = (kind === undefined ? {} : { kind }) as Record<keyof Value, unknown>
      for (const [name, type] of types) value[name] = type.read(from)
      return value as Value
    },
  }
}

/** The lane's number is in the two bits below. */
const FLAG_FIRST = 4
const FLAG_LAST = 8
const LANE_MASK = 3

/** The most frequent frame. */
const linkData: Type<LinkDataFrame> = {
  write: (f, to) => {
    const flags = LANE[f.lane] | (f.first ? FLAG_FIRST : 0) | (f.last ? FLAG_LAST : 0)
    to.u32(f.epoch).u8(flags).u32(f.seq).u32(f.base).bytes(f.fragment)
  },
  read: (from) => {
    const epoch = from.u32()
    const flags = from.u8()
    if (flags > (LANE_MASK | FLAG_FIRST | FLAG_LAST)) throw new WireError('bad-value')
    return {
      kind: 'linkData',
      epoch,
      lane: named(LANE, flags & LANE_MASK),
      first: (flags & FLAG_FIRST) !== 0,
      last: (flags & FLAG_LAST) !== 0,
      seq: from.u32(),
      base: from.u32(),
      fragment: from.rest(),
    }
  },
}

const member = record<RosterMember>({
  address: u32,
  peer: bytes(PEER_BYTES),
  session: bytes(SESSION_BYTES),
  metadata: sized(rest),
})
const rejected = record<RejectedMessage>({ seq: u32, reason: code(REJECTION) })
const carried = { address: u32, payload: rest }
const description = { connection: u32, round: u32, sdp: text }

type FrameFields = {
  readonly [Kind in Exclude<FrameKind, 'linkData'>]: Fields<Extract<Frame, { kind: Kind }>>
}

const FIELDS: FrameFields = {
  batch: { frames: list(sized(rest)) },
  refusal: { code: code(REFUSAL), refusedType: u8, retryAfterMs: u32 },
  join: {
    version: u8,
    peer: bytes(PEER_BYTES),
    session: bytes(SESSION_BYTES),
    hello: sized(rest),
    metadata: rest,
  },
  welcome: {
    version: u8,
    resumed: flag,
    greeted: flag,
    address: u32,
    keepAliveMs: u32,
    presenceTimeoutMs: u32,
    peersMax: u32,
    tokensPerSecond: u32,
    tokensBurst: u32,
    bytesPerSecond: u32,
    bytesBurst: u32,
    departures: u32,
    departed: sized(rest),
  },
  roster: { last: flag, members: list(member) },
  joined: { member, hello: rest },
  left: { address: u32, reason: code(LEFT) },
  metadata: { address: u32, metadata: rest },
  sweep: {},
  drained: { bytes: u32 },
  passWanted: {},
  pass: { pass: text },
  access: { session: bytes(SESSION_BYTES), denied: u8, user: text },
  relay: carried,
  broadcast: carried,
  signal: carried,
  accepted: { token: u32 },
  undeliverable: { address: u32, reason: code(UNDELIVERABLE) },
  linkAck: { epoch: u32, lane: code(LANE), next: u32, windowBytes: u32, rejected: list(rejected) },
  linkDatagram: { data: rest },
  linkPing: { token: u32 },
  linkPong: { token: u32 },
  offer: description,
  answer: description,
  candidates: { connection: u32, candidates: list(sized(text)) },
  decline: { connection: u32, reason: code(DECLINE) },
}

const LAYOUTS = { linkData } as Record<FrameKind, Type<Frame>>
for (const kind of Object.keys(FIELDS) as (keyof FrameFields)[])
  LAYOUTS[kind] = record(FIELDS[kind] as Fields<Frame>, kind)
