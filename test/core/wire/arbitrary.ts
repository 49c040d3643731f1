// Random frames, with one generator for each kind in the registry. Adding a kind without a
// generator is a compile error.

import fc from 'fast-check'
import {
  DECLINE,
  FRAME,
  type FrameKind,
  LEFT,
  REFUSAL,
  REJECTION,
  UNDELIVERABLE,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { Frame, RosterMember } from '../../../protocol/core/wire/frames.ts'

export const u8 = fc.integer({ min: 0, max: 0xff })
export const u32 = fc.integer({ min: 0, max: 0xffff_ffff })
const u48 = fc.integer({ min: 0, max: 2 ** 48 - 1 })
export const bytes = fc.uint8Array({ maxLength: 40 })
const exactly = (length: number) => fc.uint8Array({ minLength: length, maxLength: length })
const oneOf = <Name extends string>(table: Readonly<Record<Name, number>>) =>
  fc.constantFrom(...(Object.keys(table) as Name[]))
// Only well-formed text, because a lone surrogate has no UTF-8 encoding.
const text = fc.string({ unit: 'grapheme', maxLength: 30 })

export const member: fc.Arbitrary<RosterMember> = fc.record({
  address: u32,
  peer: exactly(32),
  session: exactly(16),
  joinPosition: u32,
  connectedAtMs: u48,
  credentials: bytes,
  metadata: bytes,
})

type FrameOf<Kind extends FrameKind> = Extract<Frame, { kind: Kind }>
type Fields<Kind extends FrameKind> = {
  [Field in keyof FrameOf<Kind>]: fc.Arbitrary<FrameOf<Kind>[Field]>
}

function frame<Kind extends FrameKind>(fields: Fields<Kind>): fc.Arbitrary<FrameOf<Kind>> {
  // The compiler cannot follow a mapped type through fc.record. It checks `Fields` instead, where
  // the frames are listed.
  const record: unknown = fc.record(fields as Record<string, fc.Arbitrary<unknown>>, {
    noNullPrototype: true,
  })
  return record as fc.Arbitrary<FrameOf<Kind>>
}

const kind = <Kind extends FrameKind>(name: Kind) => fc.constant(name)

export const FRAMES: { readonly [Kind in FrameKind]: fc.Arbitrary<FrameOf<Kind>> } = {
  batch: frame<'batch'>({ kind: kind('batch'), frames: fc.array(bytes, { maxLength: 5 }) }),
  refusal: frame<'refusal'>({
    kind: kind('refusal'),
    code: oneOf(REFUSAL),
    refusedType: u8,
    retryAfterMs: u32,
  }),
  join: frame<'join'>({
    kind: kind('join'),
    version: u8,
    peer: exactly(32),
    session: exactly(16),
    hello: bytes,
    membership: fc.record(
      { logId: u48, position: u32, term: u48, credentials: bytes },
      { noNullPrototype: true },
    ),
    metadata: bytes,
  }),
  welcome: frame<'welcome'>({
    kind: kind('welcome'),
    version: u8,
    resumed: fc.boolean(),
    greeted: fc.boolean(),
    address: u32,
    keepAliveMs: u32,
    presenceTimeoutMs: u32,
    peersMax: u32,
    tokensPerSecond: u32,
    tokensBurst: u32,
    bytesPerSecond: u32,
    bytesBurst: u32,
    logId: u48,
    position: u32,
    joinPosition: u32,
    connectedAtMs: u48,
    nowMs: u48,
  }),
  roster: frame<'roster'>({
    kind: kind('roster'),
    last: fc.boolean(),
    members: fc.array(member, { maxLength: 4 }),
  }),
  joined: frame<'joined'>({ kind: kind('joined'), member, hello: bytes }),
  left: frame<'left'>({ kind: kind('left'), position: u32, address: u32, reason: oneOf(LEFT) }),
  reconnecting: frame<'reconnecting'>({ kind: kind('reconnecting'), address: u32 }),
  returned: frame<'returned'>({ kind: kind('returned'), member }),
  awaiting: frame<'awaiting'>({
    kind: kind('awaiting'),
    members: fc.array(
      fc.record({ peer: exactly(32), session: exactly(16) }, { noNullPrototype: true }),
      { maxLength: 4 },
    ),
  }),
  revoked: frame<'revoked'>({
    kind: kind('revoked'),
    position: u32,
    peer: exactly(32),
    session: exactly(16),
  }),
  swept: frame<'swept'>({ kind: kind('swept'), nowMs: u48 }),
  metadata: frame<'metadata'>({ kind: kind('metadata'), address: u32, metadata: bytes }),
  sweep: frame<'sweep'>({ kind: kind('sweep') }),
  probe: frame<'probe'>({ kind: kind('probe'), address: u32 }),
  pingWanted: frame<'pingWanted'>({ kind: kind('pingWanted'), withinMs: u32 }),
  drained: frame<'drained'>({ kind: kind('drained'), bytes: u32 }),
  passWanted: frame<'passWanted'>({ kind: kind('passWanted') }),
  pass: frame<'pass'>({ kind: kind('pass'), pass: text }),
  access: frame<'access'>({ kind: kind('access'), session: exactly(16), denied: u8, user: text }),
  relay: frame<'relay'>({ kind: kind('relay'), address: u32, payload: bytes }),
  broadcast: frame<'broadcast'>({ kind: kind('broadcast'), address: u32, payload: bytes }),
  append: frame<'append'>({ kind: kind('append'), token: u32, payload: bytes }),
  appended: frame<'appended'>({ kind: kind('appended'), position: u32, token: u32 }),
  logged: frame<'logged'>({ kind: kind('logged'), position: u32, address: u32, payload: bytes }),
  undeliverable: frame<'undeliverable'>({
    kind: kind('undeliverable'),
    address: u32,
    reason: oneOf(UNDELIVERABLE),
  }),
  signal: frame<'signal'>({ kind: kind('signal'), address: u32, payload: bytes }),
  linkData: frame<'linkData'>({
    kind: kind('linkData'),
    epoch: u32,
    lane: fc.constantFrom('messages', 'streams', 'service', 'replies'),
    first: fc.boolean(),
    last: fc.boolean(),
    seq: u32,
    base: u32,
    fragment: bytes,
  }),
  linkAck: frame<'linkAck'>({
    kind: kind('linkAck'),
    epoch: u32,
    lane: fc.constantFrom('messages', 'streams', 'service', 'replies'),
    next: u32,
    windowBytes: u32,
    rejected: fc.array(
      fc.record({ seq: u32, reason: oneOf(REJECTION) }, { noNullPrototype: true }),
      {
        maxLength: 3,
      },
    ),
  }),
  linkDatagram: frame<'linkDatagram'>({ kind: kind('linkDatagram'), data: bytes }),
  linkPing: frame<'linkPing'>({ kind: kind('linkPing'), token: u32 }),
  linkPong: frame<'linkPong'>({ kind: kind('linkPong'), token: u32 }),
  offer: frame<'offer'>({ kind: kind('offer'), connection: u32, round: u32, sdp: text }),
  answer: frame<'answer'>({ kind: kind('answer'), connection: u32, round: u32, sdp: text }),
  candidates: frame<'candidates'>({
    kind: kind('candidates'),
    connection: u32,
    candidates: fc.array(text, { maxLength: 4 }),
  }),
  decline: frame<'decline'>({ kind: kind('decline'), connection: u32, reason: oneOf(DECLINE) }),
}

export const KINDS = Object.keys(FRAME) as FrameKind[]
export const anyFrame: fc.Arbitrary<Frame> = fc.oneof(
  ...KINDS.map((name) => FRAMES[name] as fc.Arbitrary<Frame>),
)

/**
 * Generates bytes that resemble frames. Half are completely random, and half are a valid type byte
 * followed by random bytes.
 */
export const frameLike: fc.Arbitrary<Uint8Array> = fc.oneof(
  fc.uint8Array({ maxLength: 200 }),
  fc
    .tuple(fc.constantFrom(...Object.values(FRAME)), fc.uint8Array({ maxLength: 120 }))
    .map(([type, rest]) => Uint8Array.from([type, ...rest])),
)
