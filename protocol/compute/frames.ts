// The frames of the compute feature, with which the peers of a room average vectors (`ready` to
// `base`, see averaging/) and run each other's tasks (`task` to `cancelJob`, see tasks/). In
// averaging, one peer is the *coordinator*, which forms the group for each round. The vector is cut
// into *segments*, and the member that averages a segment is its *owner*.
//
// Each frame is a type byte followed by the fields listed in `FRAME`. Peers are identified by their
// connection ids.

import * as t from '../core/base/codec.ts'
import { PEERS_MAX } from './limits.ts'

export const TRACE_ID_BYTES = 16

const text = t.sized(t.text)
const perPeer = <Value>(item: t.Codec<Value>) => t.list(item, { max: PEERS_MAX, count: t.u16 })

const FRAME = t.union({
  /** Announces this peer to another peer. This is also the first frame of every stream. */
  hello: { room: text, type: t.oneOf('request', 'response', 'goodbye'), workers: t.u8 },

  /**
   * Tells the coordinator that the sender is ready to average. `tag` is a hash of the vector's
   * name, length and compression. `base` is the hash of the previous average, or empty if there is
   * none.
   */
  ready: {
    tag: text,
    /** A random number that identifies this request. */
    ticket: t.u32,
    round: t.u32,
    length: t.u32,
    /** True if the values are sent without compression. */
    isExact: t.flag,
    base: text,
    /** Rates are 0 until they are measured. */
    uplinkKbps: t.u32,
    roundTripMs: t.u16,
    relayed: perPeer(t.record({ peer: text, kbps: t.u32 })),
    /**
     * The measured round trips to other peers. The list is empty unless the sender has enabled
     * `clusters`.
     */
    roundTrips: perPeer(t.record({ peer: text, ms: t.u16 })),
  },
  /** The coordinator's heartbeat to a peer that is waiting for a group. */
  wait: { tag: text },
  /** Takes back a `ready` frame. */
  cancel: { tag: text },
  /**
   * Starts a round. `ticket` repeats the ticket from the recipient's `ready` frame. `timeMs` is the
   * estimated duration of the round.
   */
  group: {
    tag: text,
    ticket: t.u32,
    id: t.u32,
    round: t.u32,
    base: text,
    isRing: t.flag,
    timeMs: t.u32,
    members: perPeer(t.record({ peer: text, uplinkKbps: t.u32, hasBase: t.flag })),
  },
  /**
   * Carries a member's values to a segment's owner, or the averaged segment back. `counted` has one
   * bit set for each member whose values are included.
   */
  values: { tag: text, id: t.u32, step: t.u8, counted: t.u32, data: t.rest },
  /** Requests the previous average that has this hash. `base` is the answer. */
  load: { tag: text, base: text },
  /** `data` is empty if the peer no longer has the requested base. */
  base: { tag: text, data: t.rest },

  /** `traceId` is random, and new for each assignment. */
  task: { job: t.u32, index: t.u32, traceId: t.bytes(TRACE_ID_BYTES), name: text, data: t.rest },
  /** Unless the status is `done`, `data` holds an error message. */
  result: { job: t.u32, index: t.u32, status: t.oneOf('done', 'threw', 'declined'), data: t.rest },
  /** Tells a job's owner that the sender is still working on its tasks. */
  heartbeat: {},
  /** Cancels all tasks of the job that the recipient is running or has queued. */
  cancelJob: { job: t.u32 },

  /** Asks the recipient to store a copy of a checkpoint. `replicated` is the answer. */
  replicate: { cid: text },
  replicated: { cid: text, isStored: t.flag },
})

type AnyFrame = t.Infer<typeof FRAME>
export type Frame<Kind extends AnyFrame['kind'] = AnyFrame['kind']> = Extract<
  AnyFrame,
  { kind: Kind }
>

export function encodeFrame(frame: Frame): Uint8Array {
  return t.encode(FRAME, frame)
}

/** Returns undefined if the bytes are not a valid frame. `data` is a view of the bytes. */
export function tryDecodeFrame(bytes: Uint8Array): Frame | undefined {
  return t.tryDecode(FRAME, bytes)
}
