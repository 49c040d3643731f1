// The frames between the compute features of two peers. A frame is the number of its kind, then its
// fields in the order of `LAYOUTS`. Peers are named by their connection ids.

import { Reader, utf8, WireError, Writer } from '../core/base/bytes.ts'
import { PEERS_MAX } from './limits.ts'

interface Type<Value> {
  write(value: Value, to: Writer): unknown
  read(from: Reader): Value
}
type Layout = Readonly<Record<string, Type<unknown>>>
type FieldsOf<Fields extends Layout> = { readonly [Name in keyof Fields]: ReturnType<Fields[Name]['read']> }

const u8: Type<number> = { write: (value, to) => to.u8(value), read: (from) => from.u8() }
const u16: Type<number> = { write: (value, to) => to.u16(value), read: (from) => from.u16() }
const u32: Type<number> = { write: (value, to) => to.u32(value), read: (from) => from.u32() }
const rest: Type<Uint8Array> = { write: (value, to) => to.bytes(value), read: (from) => from.rest() }
const text: Type<string> = {
  write: (value, to) => to.u16(utf8(value).length).text(value),
  read: (from) => from.text(from.u16()),
}
const flag = oneOf<boolean>(false, true)

function oneOf<const Value>(...values: readonly Value[]): Type<Value> {
  return {
    write: (value, to) => to.u8(values.indexOf(value)),
    read: (from) => {
      const value = values[from.u8()]
      if (value === undefined) throw new WireError('bad-value')
      return value
    },
  }
}

function record<Fields extends Layout>(layout: Fields): Type<FieldsOf<Fields>> {
  const types = Object.entries(layout)
  return {
    write: (value, to) => {
      for (const [name, type] of types) type.write(value[name], to)
    },
    read: (from) =>
      Object.fromEntries(types.map(([name, type]) => [name, type.read(from)])) as FieldsOf<Fields>,
  }
}

function perPeer<Value>(type: Type<Value>): Type<readonly Value[]> {
  return {
    write: (values, to) => {
      to.u16(values.length)
      for (const value of values) type.write(value, to)
    },
    read: (from) => {
      const length = from.u16()
      if (length > PEERS_MAX) throw new WireError('bad-value')
      return Array.from({ length }, () => type.read(from))
    },
  }
}

const LAYOUTS = {
  /** Also the first frame of each stream. */
  hello: { room: text, says: oneOf('question', 'answer', 'goodbye'), workers: u8 },

  /** `tag` stands for the name, length and compression. `base` is the hash of the last average, or empty. */
  ready: {
    tag: text,
    ticket: u32,
    round: u32,
    length: u32,
    isExact: flag,
    base: text,
    /** Rates are 0 until they are measured. */
    uplinkKbps: u32,
    roundTripMs: u16,
    relayed: perPeer(record({ peer: text, kbps: u32 })),
  },
  wait: { tag: text },
  cancel: { tag: text },
  /** `ticket` is that of the receiver's `ready`. `timeMs` is the computed time of the round. */
  group: {
    tag: text,
    ticket: u32,
    id: u32,
    round: u32,
    base: text,
    isRing: flag,
    timeMs: u32,
    members: perPeer(record({ peer: text, uplinkKbps: u32, hasBase: flag })),
  },
  /** A part or a segment. `counted` has a bit for each member of the row whose values are in it. */
  values: { tag: text, id: u32, step: u8, counted: u32, data: rest },
  load: { tag: text, base: text },
  /** Empty if the peer no longer has it. */
  base: { tag: text, data: rest },

  task: { job: u32, index: u32, name: text, data: rest },
  /** Unless the task is `done`, the data is a message. */
  result: { job: u32, index: u32, status: oneOf('done', 'threw', 'declined'), data: rest },
  heartbeat: {},
  drop: { job: u32 },

  keep: { cid: text },
  kept: { cid: text, isKept: flag },
}

type Kind = keyof typeof LAYOUTS
export type Frame<Of extends Kind = Kind> = {
  [Each in Of]: { readonly kind: Each } & FieldsOf<(typeof LAYOUTS)[Each]>
}[Of]

const KINDS = Object.keys(LAYOUTS) as Kind[]
const TYPES = Object.values(LAYOUTS).map((layout) => record<Layout>(layout))

export function encodeFrame(frame: Frame): Uint8Array {
  const number = KINDS.indexOf(frame.kind)
  const to = new Writer().u8(number)
  TYPES[number]?.write(frame, to)
  return to.done()
}

/** Returns undefined if the bytes are no valid frame. `data` is a view of the bytes. */
export function tryDecodeFrame(bytes: Uint8Array): Frame | undefined {
  try {
    const from = new Reader(bytes)
    const number = from.u8()
    const fields = TYPES[number]?.read(from)
    from.end()
    return fields && ({ kind: KINDS[number], ...fields } as Frame)
  } catch (error) {
    if (error instanceof WireError) return undefined
    throw error
  }
}
