// The frames of the compute feature, with which the peers of a room average vectors, run each
// other's tasks, and keep copies of saved vectors. Each frame is one byte for its kind, followed by
// the fields listed in `FRAME`. Peers are identified by their connection ids.

import * as t from '../../core/base/formats/codec.ts'
import { HISTORY_ROUNDS_MAX, PEERS_MAX } from './limits.ts'

export const TRACE_ID_BYTES = 16
/** The `baseHash` of a peer or a group that has no previous average yet. */
export const NO_BASE_HASH = ''

const text = t.sized(t.text)
const perPeer = <Value>(item: t.Codec<Value>) => t.list(item, { max: PEERS_MAX, count: t.u16 })
const float32 = t.checked(
  t.mapped(
    t.u32,
    (bits) => new Float32Array(Uint32Array.of(bits).buffer)[0] as number,
    (value) => new Uint32Array(Float32Array.of(value).buffer)[0] as number,
  ),
  Number.isFinite,
)

const FRAME = t.union({
  announce: {
    room: text,
    /**
     * A `request` asks the recipient to announce itself too. After `goodbye`, the sender is gone.
     */
    purpose: t.oneOf('request', 'response', 'goodbye'),
    /** How many tasks the sender can run at once. */
    workerCount: t.u8,
  },

  // Averaging. One peer, the *coordinator*, forms a group for each round. The *base* is the
  // previous round's average, and the *tag* is a hash of the vector's name and compression.

  /** Asks the coordinator for a place in the next group. */
  ready: {
    tag: text,
    /** A random number that identifies this request. */
    ticket: t.u32,
    /** The number of the last round that the sender has completed. */
    lastRound: t.u32,
    vectorLength: t.u32,
    /** The weight of the sender's vector in the mean. */
    examples: t.u32,
    /** How long the sender is willing to wait for the other peers. */
    waitMs: t.u32,
    /** True if the values are sent without compression. */
    isExact: t.flag,
    baseHash: text,
    /** How many rounds of two or more peers have gone into that base. */
    sharedRounds: t.u32,
    /** The Euclidean norm of the vector, or 0 in an exact round. See averaging/divergence.ts. */
    norm: float32,
    /** The norm of the sender's base or of its last accepted vector, whichever is larger. */
    previousNorm: float32,
    // The remaining fields describe the sender's links. What it has not measured yet is 0.
    uplinkKbps: t.u32,
    slowestRoundTripMs: t.u16,
    relayedLinks: perPeer(t.record({ peer: text, kbps: t.u32 })),
  },
  /** Answers `cancelReady`, so that a peer that has given up on us knows that we are back. */
  coordinatorAlive: { tag: text },
  /** Takes back a `ready` frame. */
  cancelReady: { tag: text },
  /** The coordinator asks who has a base for a newcomer, in case no holder becomes ready. */
  baseQuery: { tag: text },
  /** Answers `baseQuery`, with the same fields as `ready`. Peers without a base do not answer. */
  baseOffer: {
    tag: text,
    lastRound: t.u32,
    vectorLength: t.u32,
    baseHash: text,
    sharedRounds: t.u32,
  },
  /** The coordinator's answer to `ready`, which starts a round. */
  group: {
    tag: text,
    /** Repeats the ticket of the recipient's `ready` frame. */
    ticket: t.u32,
    /** Random, so that it tells apart two attempts at the same round. */
    groupId: t.u32,
    round: t.u32,
    vectorLength: t.u32,
    baseHash: text,
    /** The peers that have this base. They need not be members. */
    holders: perPeer(text),
    /** What the members report in their next `ready`, once this round has succeeded. */
    sharedRounds: t.u32,
    /** True if values travel around a ring, and not from every member to every other. */
    isRing: t.flag,
    estimatedMs: t.u32,
    members: perPeer(t.record({ peer: text, examples: t.u32, uplinkKbps: t.u32 })),
  },
  /** The answer to `ready` if the other peers' vectors have another length, which it names. */
  wrongLength: { tag: text, ticket: t.u32, vectorLength: t.u32 },
  /** The answer to `ready` if the vector's norm is above the limit that this frame names. */
  diverged: { tag: text, ticket: t.u32, normMax: float32 },
  /** Carries a segment of the vector from one member to another. */
  values: {
    tag: text,
    groupId: t.u32,
    /** The step within the round. Together with the sender, it determines which segment this is. */
    step: t.u8,
    /** Has one bit set for each member whose values are included. */
    contributorMask: t.u32,
    data: t.rest,
  },
  baseRequest: { tag: text, baseHash: text },
  /** Answers `baseRequest`. `data` is empty if the sender no longer has that base. */
  baseData: {
    tag: text,
    /** The `groupId` of each round that led to this base, oldest first. */
    history: t.list(t.u32, { max: HISTORY_ROUNDS_MAX, count: t.u16 }),
    data: t.rest,
  },

  // Tasks. A *job* is a batch of tasks, and `index` is a task's position in it.

  /** `traceId` is random, and new for each assignment. */
  task: { job: t.u32, index: t.u32, traceId: t.bytes(TRACE_ID_BYTES), name: text, data: t.rest },
  /** Unless the status is `done`, `data` holds an error message. */
  result: { job: t.u32, index: t.u32, status: t.oneOf('done', 'threw', 'declined'), data: t.rest },
  /** Tells a job's owner that the sender is still working on its tasks. */
  heartbeat: {},
  /** Cancels all tasks of the job that the recipient is running or has queued. */
  cancelJob: { job: t.u32 },

  // Saved vectors, each of which is identified by the hash of its content, its CID.

  /** Asks the recipient to store a copy of a saved vector. `replicated` is the answer. */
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
