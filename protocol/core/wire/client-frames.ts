// Encodes and decodes the frames that a client uses once its socket is open, which is all of them
// except `join`. frame-registry.ts assigns their type numbers, and
// WIRE.md has an example of each.
//
// Times are those of the room's clock, which never gives the same time twice, so they also say in
// which order things have happened.

import * as t from '../base/formats/basic-codecs.ts'
import { PEER_ID_BYTES } from '../identity/peer-id.ts'
import { FRAME, MEMBER_STATE, REFUSAL, SESSION_BYTES } from './frame-registry.ts'

export const peer = t.bytes(PEER_ID_BYTES)
/** Identifies one endpoint among those of its peer. */
export const session = t.bytes(SESSION_BYTES)

/**
 * Identifies one of a member's broadcasts, and says whom it is for: those who had joined by
 * `seenAtMs`. That is the latest change of the roster that the sender knew, or the time of sending
 * if the sender had lost the edge. Before the first broadcast, both are 0.
 */
export const mark = t.record({ number: t.u32, seenAtMs: t.u48 })

/** What the room says about a member. The same listing serves for the roster and for changes. */
export const rosterMember = t.record({
  address: t.u32,
  peer,
  session,
  state: t.code(MEMBER_STATE),
  /** When the member joined. */
  sinceMs: t.u48,
  /** When it got this state. For a connected member, that is when its current socket joined. */
  changedAtMs: t.u48,
  /** Its latest broadcast that the room has logged, even before a restart. */
  mark,
  /** Opaque to the room, and fixed until the member leaves. */
  credentials: t.sized(t.rest, t.u8),
  metadata: t.sized(t.rest),
})

/** The address is the receiver's on the way to the room, and the sender's on the way from it. */
const forwarded = { address: t.u32, payload: t.rest }
/**
 * The room's first frame on a new socket. The `logged` frames that the member has missed follow,
 * and then the `roster`.
 */
const welcome = t.record({
  version: t.u8,
  /** True if the socket continues an existing membership. */
  resumed: t.flag,
  /** True if members may have come and gone since the join's position, whom the roster omits. */
  hasGap: t.flag,
  /** True if the others got the join's `hello`, or in a large room the newcomer's parent. */
  greeted: t.flag,
  address: t.u32,
  keepAliveMs: t.u32,
  presenceTimeoutMs: t.u32,
  peersMax: t.u32,
  /** The socket's rate limits. A message costs one token, and more if it causes more work. */
  tokensPerSecond: t.u32,
  tokensBurst: t.u32,
  bytesPerSecond: t.u32,
  bytesBurst: t.u32,
  /** Since when the room has had sockets without interruption. A restart changes it. */
  openedAtMs: t.u48,
  /** When this membership began. */
  sinceMs: t.u48,
  /** When this socket joined, which the others see as its `changedAtMs`. */
  joinedAtMs: t.u48,
  /** The real time. The two above are in the room's time, which a member can drive ahead. */
  nowMs: t.u48,
})

/** The fields of each kind of frame, in the order in which they are written. */
export const CLIENT_LAYOUTS = {
  /** Packs several frames into one WebSocket message. */
  batch: { frames: t.list(t.sized(t.rest)) },
  /** The edge refuses a frame, or the whole connection. */
  refusal: { code: t.code(REFUSAL), refusedType: t.u8, retryAfterMs: t.u32 },

  // Joining a room, and who is in it.
  welcome: t.extensible(welcome),
  /** The room lists its members in one or more of these frames, and marks the `last`. */
  roster: { last: t.flag, members: t.list(rosterMember) },
  /** A member has a new state. In a small room, a newcomer's `hello` comes with its first. */
  member: { member: rosterMember, hello: t.rest },
  /** After the room has restarted, a client names the members that have not returned yet. */
  awaiting: { members: t.list(t.record({ peer, session })) },
  metadata: { address: t.u32, metadata: t.rest },

  // Keeping the socket and its credentials in order.
  /** Prompts the room to remove silent members. `swept` answers with the room's time. */
  sweep: {},
  swept: { nowMs: t.u48 },
  /** When the room needs a sweep in any case, and when a member could first count as silent. */
  nextSweep: { dueInMs: t.u32, silenceInMs: t.u32 },
  /** Asks the room to check whether this member is still there. */
  probe: { address: t.u32 },
  pingWanted: { withinMs: t.u32 },
  /** A client reports how many more bytes it has read. */
  drained: { bytes: t.u32 },
  /** A client asks for a new pass. `pass` is the answer. */
  passWanted: {},
  pass: { pass: t.text },
  /** `denied` has the bits of `DENIED`, and `user` holds `userId` and `claims` as JSON. */
  access: { session, denied: t.u8, user: t.text },

  // Payloads that the room forwards to other members, or appends to its log.
  relay: forwarded, // a link's frame, for one member
  broadcast: forwarded, // unreliable data, for all members
  /** The room confirms an `append` with `appended`, and sends it to the others as `logged`. */
  append: { mark, payload: t.rest },
  appended: { number: t.u32 },
  logged: { atMs: t.u48, address: t.u32, payload: t.rest },
}

const FRAMES = t.union(CLIENT_LAYOUTS, { numbers: FRAME })

export type ClientFrame = t.Infer<typeof FRAMES>
export type RosterMember = t.Infer<typeof rosterMember>
export type Mark = t.Infer<typeof mark>

export function encode(frame: ClientFrame): Uint8Array<ArrayBuffer> {
  // Most bytes are in payloads, for which the buffer should not have to grow.
  return t.encode(FRAMES, frame, 'payload' in frame ? frame.payload.length + 16 : undefined)
}

/** Byte fields are views of the input. Returns undefined if the frame is malformed. */
export function tryDecode(bytes: Uint8Array): ClientFrame | undefined {
  return t.tryDecode(FRAMES, bytes)
}
