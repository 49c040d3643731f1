// Random frames, with one generator for each kind in the registry. Adding a kind without a
// generator is a compile error.

import * as fc from 'fast-check'
import {
  FRAME,
  type FrameKind,
  MEMBER_STATE,
  REFUSAL,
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

const mark = fc.record({ number: u32, seenAtMs: u48 }, { noNullPrototype: true })

export const member: fc.Arbitrary<RosterMember> = fc.record({
  address: u32,
  peer: exactly(32),
  session: exactly(16),
  state: oneOf(MEMBER_STATE),
  sinceMs: u48,
  changedAtMs: u48,
  mark,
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
      { positionMs: u48, wantsReplay: fc.boolean(), mark, credentials: bytes },
      { noNullPrototype: true },
    ),
    metadata: bytes,
  }),
  welcome: frame<'welcome'>({
    kind: kind('welcome'),
    version: u8,
    resumed: fc.boolean(),
    hasGap: fc.boolean(),
    greeted: fc.boolean(),
    address: u32,
    keepAliveMs: u32,
    presenceTimeoutMs: u32,
    peersMax: u32,
    tokensPerSecond: u32,
    tokensBurst: u32,
    bytesPerSecond: u32,
    bytesBurst: u32,
    openedAtMs: u48,
    sinceMs: u48,
    joinedAtMs: u48,
    nowMs: u48,
  }),
  roster: frame<'roster'>({
    kind: kind('roster'),
    last: fc.boolean(),
    members: fc.array(member, { maxLength: 4 }),
  }),
  member: frame<'member'>({ kind: kind('member'), member, hello: bytes }),
  awaiting: frame<'awaiting'>({
    kind: kind('awaiting'),
    members: fc.array(
      fc.record({ peer: exactly(32), session: exactly(16) }, { noNullPrototype: true }),
      { maxLength: 4 },
    ),
  }),
  swept: frame<'swept'>({ kind: kind('swept'), nowMs: u48 }),
  metadata: frame<'metadata'>({ kind: kind('metadata'), address: u32, metadata: bytes }),
  sweep: frame<'sweep'>({ kind: kind('sweep') }),
  probe: frame<'probe'>({ kind: kind('probe'), address: u32 }),
  nextSweep: frame<'nextSweep'>({ kind: kind('nextSweep'), dueInMs: u32, silenceInMs: u32 }),
  pingWanted: frame<'pingWanted'>({ kind: kind('pingWanted'), withinMs: u32 }),
  drained: frame<'drained'>({ kind: kind('drained'), bytes: u32 }),
  passWanted: frame<'passWanted'>({ kind: kind('passWanted') }),
  pass: frame<'pass'>({ kind: kind('pass'), pass: text }),
  access: frame<'access'>({ kind: kind('access'), session: exactly(16), denied: u8, user: text }),
  relay: frame<'relay'>({ kind: kind('relay'), address: u32, payload: bytes }),
  broadcast: frame<'broadcast'>({ kind: kind('broadcast'), address: u32, payload: bytes }),
  append: frame<'append'>({ kind: kind('append'), mark, payload: bytes }),
  appended: frame<'appended'>({ kind: kind('appended'), number: u32 }),
  logged: frame<'logged'>({ kind: kind('logged'), atMs: u48, address: u32, payload: bytes }),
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
