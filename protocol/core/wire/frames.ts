// Encodes and decodes all frames of the core: those of client-frames.ts and signal-frames.ts, and
// `join`, with which a client asks to enter a room. Only the edge reads a join, so a page does not
// load this file.

import * as t from '../base/basic-codecs.ts'
import { WireError } from '../base/bytes.ts'
import { CLIENT_LAYOUTS, peer, session } from './client-frames.ts'
import { FRAME } from './frame-registry.ts'
import { type Join, writeJoin } from './join-request.ts'
import { SIGNAL_LAYOUTS } from './signal-frames.ts'

export type { LinkDataFrame, RejectedMessage, RosterMember } from './client-frames.ts'
export type { Lane } from './frame-registry.ts'
export type { SignalFrame } from './signal-frames.ts'

// `Join` in join-request.ts describes the fields of these two parts of a join.
const joinStart = t.record({ version: t.u8, peer, session, hello: t.sized(t.rest) })
const membership = t.record({
  logId: t.u48,
  position: t.u32,
  term: t.u48,
  credentials: t.rest,
})

const membershipBytes = t.sized(t.rest, t.u8)

/** join-request.ts writes the frame, so that a page's first script does not need these codecs. */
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

const FRAMES = t.union({ ...CLIENT_LAYOUTS, ...SIGNAL_LAYOUTS, join }, { numbers: FRAME })

export type Frame = t.Infer<typeof FRAMES>
export type FrameOf<Kind extends Frame['kind']> = Extract<Frame, { kind: Kind }>
export type JoinFrame = FrameOf<'join'>
export type WelcomeFrame = FrameOf<'welcome'>
export type AccessFrame = FrameOf<'access'>
export type LinkFrame = FrameOf<'linkData' | 'linkAck' | 'linkDatagram' | 'linkPing' | 'linkPong'>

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
