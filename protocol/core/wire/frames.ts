// Encodes and decodes all frames of the core: those of client-frames.ts, and
// `join`, with which a client asks to enter a room. Only the edge reads a join, so a page does not
// load this file.

import * as t from '../base/formats/basic-codecs.ts'
import { WireError } from '../base/formats/bytes.ts'
import { CLIENT_LAYOUTS, mark, peer } from './client-frames.ts'
import { FRAME } from './frame-registry.ts'
import { type Join, writeJoin } from './join-request.ts'

export type { Mark, RosterMember } from './client-frames.ts'

// `Join` in join-request.ts describes the fields of these two parts of a join.
const joinStart = t.record({
  version: t.u8,
  peer,
  session: t.sized(t.rest, t.u8),
  hello: t.sized(t.rest),
})
const membership = t.record({
  positionMs: t.u48,
  wantsReplay: t.flag,
  mark,
  credentials: t.rest,
})

const membershipBytes = t.sized(t.rest, t.u8)

/** join-request.ts writes the frame, so that a page does not need this file. */
const join: t.Codec<Join> = {
  write: writeJoin,
  read: (from) => {
    const start = joinStart.read(from)
    const bytes = membershipBytes.read(from)
    if (bytes.length === 0) {
      return { ...start, metadata: from.rest() }
    }

    return { ...start, membership: t.decode(membership, bytes), metadata: from.rest() }
  },
}

const FRAMES = t.union({ ...CLIENT_LAYOUTS, join }, { numbers: FRAME })

export type Frame = t.Infer<typeof FRAMES>
export type FrameOf<Kind extends Frame['kind']> = Extract<Frame, { kind: Kind }>
export type JoinFrame = FrameOf<'join'>
export type WelcomeFrame = FrameOf<'welcome'>
export type AccessFrame = FrameOf<'access'>

export function encode(frame: Frame): Uint8Array<ArrayBuffer> {
  return t.encode(FRAMES, frame)
}

/** Byte fields are views of the input. Throws a WireError if the frame is malformed. */
export function decode(bytes: Uint8Array): Frame {
  if (bytes.length === 0) {
    throw new WireError('empty')
  }

  return t.decode(FRAMES, bytes)
}

export function tryDecode(bytes: Uint8Array): Frame | undefined {
  return t.tryDecode(FRAMES, bytes)
}
