// Encodes and decodes the frames that a client uses once its socket is open, which is all of them
// except `join` and those of signal-frames.ts. frame-registry.ts assigns their type numbers, and
// WIRE.md has an example of each.
//
// Most frames pass between a client and a room. There, a member's *address* is the number by which
// frames name it, and a *position* is the number of an entry in the room's *log* of joins, leaves
// and messages. The other frames pass between two peers over their *link*, an encrypted connection
// with several ordered *lanes*.

import * as t from '../base/basic-codecs.ts'
import { lookUpName } from '../base/bytes.ts'
import { NO_BYTES } from '../base/units.ts'
import { PEER_ID_BYTES } from '../identity/peer-id.ts'
import {
  ADDRESS_AT,
  FRAME,
  LANE,
  type Lane,
  LEFT,
  PAYLOAD_AT,
  REFUSAL,
  REJECTION,
  SESSION_BYTES,
  UNDELIVERABLE,
} from './frame-registry.ts'

export interface LinkDataFrame {
  readonly kind: 'linkData'
  /** Increases whenever the sender has lost its state, and numbers its fragments from 0 again. */
  readonly epoch: number
  readonly lane: Lane
  /** Whether this is the first fragment of a message, and whether it is the last. */
  readonly first: boolean
  readonly last: boolean
  readonly seq: number
  /**
   * The sender's oldest unacknowledged sequence number. A receiver that has not seen this epoch
   * before starts there.
   */
  readonly base: number
  readonly fragment: Uint8Array
}

/** The flags byte of `linkData` has the lane in its two lowest bits. */
const LANE_MASK = 3
const FLAG_FIRST = 4
const FLAG_LAST = 8

/** This codec is written by hand for speed, because the frame carries all application data. */
const linkData: t.Codec<LinkDataFrame> = {
  write: (frame, to) => {
    const firstFlag = frame.first ? FLAG_FIRST : 0
    const lastFlag = frame.last ? FLAG_LAST : 0
    const flags = LANE[frame.lane] | firstFlag | lastFlag

    to.u32(frame.epoch).u8(flags).u32(frame.seq).u32(frame.base).bytes(frame.fragment)
  },
  read: (from) => {
    const epoch = from.u32()
    const flags = from.u8()
    if (flags > (LANE_MASK | FLAG_FIRST | FLAG_LAST)) {
      t.badValue()
    }

    return {
      kind: 'linkData',
      epoch,
      lane: lookUpName(LANE, flags & LANE_MASK) ?? t.badValue(),
      first: (flags & FLAG_FIRST) !== 0,
      last: (flags & FLAG_LAST) !== 0,
      seq: from.u32(),
      base: from.u32(),
      fragment: from.rest(),
    }
  },
}

export const peer = t.bytes(PEER_ID_BYTES)
/** Identifies one running client, such as a tab, among those of its peer. */
export const session = t.bytes(SESSION_BYTES)

export const rosterMember = t.record({
  address: t.u32,
  peer,
  session,
  /** The position of the member's join in the room's log. */
  joinPosition: t.u32,
  /**
   * Since when the member has been connected without interruption, by the edge's clock. No two
   * members have the same value. It is 0 while the member is reconnecting.
   */
  connectedAtMs: t.u48,
  /** Opaque to the room, and fixed until the member leaves. */
  credentials: t.sized(t.rest, t.u8),
  metadata: t.sized(t.rest),
})

const rejectedMessage = t.record({ seq: t.u32, reason: t.code(REJECTION) })
/** The address is the receiver's on the way to the room, and the sender's on the way from it. */
const forwarded = { address: t.u32, payload: t.rest }
/** A client picks this number for a request, and recognizes the answer by it. */
const requestId = t.u32

/**
 * The room's first frame on a new socket: its limits, and the member's place in its log. The log
 * entries that the member has missed follow, and then the `roster`.
 */
const welcome = t.record({
  version: t.u8,
  /** True if the socket continues an existing membership. */
  resumed: t.flag,
  /** True if the others got our *hello*, the first message of our handshake with each of them. */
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
  /** Identifies the log to which the positions refer. */
  logId: t.u48,
  /** The position of the log's newest entry. */
  position: t.u32,
  joinPosition: t.u32,
  connectedAtMs: t.u48,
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
  /** `hello` starts the newcomer's handshake with us. It is empty in large rooms. */
  joined: { member: rosterMember, hello: t.rest },
  left: { position: t.u32, address: t.u32, reason: t.code(LEFT) },
  reconnecting: { address: t.u32 },
  /** A reconnecting member has a new socket. */
  returned: { member: rosterMember },
  /** After the room has restarted, a client names the members that have not returned yet. */
  awaiting: { members: t.list(t.record({ peer, session })) },
  /** Someone who is no longer in the room has lost access. */
  revoked: { position: t.u32, peer, session },
  metadata: { address: t.u32, metadata: t.rest },

  // Keeping the socket and its credentials in order.
  /** Prompts the room to remove silent members. `swept` answers with the room's time. */
  sweep: {},
  swept: { nowMs: t.u48 },
  /** Asks the room to check whether this member is still there. */
  probe: { address: t.u32 },
  pingWanted: { withinMs: t.u32 },
  /** A client reports how many more bytes it has read. */
  drained: { bytes: t.u32 },
  /** A client asks for a new *pass*, the ticket for its next socket. `pass` is the answer. */
  passWanted: {},
  pass: { pass: t.text },
  /** `denied` has the bits of `DENIED`, and `user` holds `userId` and `claims` as JSON. */
  access: { session, denied: t.u8, user: t.text },

  // Payloads that the room forwards to other members, or appends to its log.
  relay: forwarded, // a link's frame, for one member
  broadcast: forwarded, // unreliable data, for all members
  signal: forwarded, // a step in setting up a connection to one member
  /** The room confirms an `append` with `appended`, and sends it to the others as `logged`. */
  append: { token: requestId, payload: t.rest },
  appended: { position: t.u32, token: requestId },
  logged: { position: t.u32, address: t.u32, payload: t.rest },
  undeliverable: { address: t.u32, reason: t.code(UNDELIVERABLE) },

  // The traffic of a link.
  linkData,
  linkAck: {
    epoch: t.u32,
    lane: t.code(LANE),
    /** The sequence number of the first fragment that has not arrived. */
    next: t.u32,
    windowBytes: t.u32,
    /**
     * The messages before `next` that the receiver will not deliver, each identified by the
     * sequence number of its last fragment.
     */
    rejected: t.list(rejectedMessage),
  },
  linkDatagram: { data: t.rest },
  linkPing: { token: requestId },
  linkPong: { token: requestId },
}

const FRAMES = t.union(CLIENT_LAYOUTS, { numbers: FRAME })

export type ClientFrame = t.Infer<typeof FRAMES>
export type RosterMember = t.Infer<typeof rosterMember>
export type RejectedMessage = t.Infer<typeof rejectedMessage>

export function encode(frame: ClientFrame): Uint8Array<ArrayBuffer> {
  return t.encode(FRAMES, frame)
}

/**
 * Returns a data frame as its header and its data, so that the data is not copied. Other frames are
 * a single piece.
 */
export function encodeInPieces(frame: ClientFrame): readonly Uint8Array[] {
  return frame.kind === 'linkData'
    ? [encode({ ...frame, fragment: NO_BYTES }), frame.fragment]
    : [encode(frame)]
}

/**
 * Builds a relay frame without copying the payload, by writing the header in front of it. The
 * caller must have left `PAYLOAD_AT` bytes free there.
 */
export function relayInPlace(address: number, payload: Uint8Array): Uint8Array {
  const frame = new Uint8Array(
    payload.buffer,
    payload.byteOffset - PAYLOAD_AT,
    PAYLOAD_AT + payload.length,
  )

  const view = new DataView(frame.buffer, frame.byteOffset, PAYLOAD_AT)
  view.setUint8(0, FRAME.relay)
  view.setUint32(ADDRESS_AT, address)

  return frame
}

/** Byte fields are views of the input. Returns undefined if the frame is malformed. */
export function tryDecode(bytes: Uint8Array): ClientFrame | undefined {
  return t.tryDecode(FRAMES, bytes)
}
