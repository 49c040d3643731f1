// The `join` frame. It is apart from frames.ts because a page's first script sends it, and needs no
// other frame.

import * as t from '../base/basic-codecs.ts'
import { NO_BYTES } from '../base/units.ts'
import { PEER_ID_BYTES } from '../identity/peer-id.ts'
import { SESSION_BYTES } from './frame-registry.ts'

/** What a client tells a room about its stay. Other objects have no use for it. */
const stay = t.record({
  /** The log that the client has read up to `position`, or 0 if it wants no replay. */
  logId: t.u48,
  position: t.u32,
  /** Derived from the room's password, or 0. Frames to everyone reach only the same audience. */
  audience: t.u48,
  /** The highest `connectedAtMs` that the client has seen, which later terms must exceed. */
  term: t.u48,
  credentials: t.rest,
})

const joinStart = t.record({
  version: t.u8,
  peer: t.bytes(PEER_ID_BYTES),
  /**
   * The client sends its session secret here, and the Worker replaces it with the session id (see
   * `sessionOf`).
   */
  session: t.bytes(SESSION_BYTES),
  /** The first handshake message, which the room forwards to every member. It may be empty. */
  hello: t.sized(t.rest),
})

export interface Join extends t.Infer<typeof joinStart> {
  readonly stay?: t.Infer<typeof stay>
  readonly metadata: Uint8Array
}

const stayBytes = t.sized(t.rest, t.u8)

export const JOIN: t.Codec<Join> = {
  write: (frame, to) => {
    joinStart.write(frame, to)
    stayBytes.write(frame.stay ? t.encode(stay, frame.stay) : NO_BYTES, to)
    to.bytes(frame.metadata)
  },
  read: (from) => {
    const start = joinStart.read(from)
    const bytes = stayBytes.read(from)
    const optional = bytes.length > 0 && { stay: t.decode(stay, bytes) }
    return { ...start, ...optional, metadata: from.rest() }
  },
}
