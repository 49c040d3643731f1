// The limits and timeouts of compute.

import { KIB, MIB } from '../core/base/units.ts'

/** Bytes of one vector, input or result. A peer holds several copies of it. Above: `too-large`. */
export const DATA_BYTES_MAX = 64 * MIB
/** A frame is that data and a header. Above: the stream is reset. */
export const FRAME_BYTES_MAX = DATA_BYTES_MAX + KIB
/** Peers of one room that compute together: a grid of 16 by 16. Above: further peers are ignored. */
export const PEERS_MAX = 256
/** `openCompute` waits this long for members to answer. Members without compute never do. */
export const HELLO_MS = 1_500

// ---- averaging -----------------------------------------------------------------------------------

/** Larger values could overflow a float32 in a sum. Above: a RangeError, or a dropped frame. */
export const VALUE_MAX = 1e30
/** A group closes this long after half of the expected peers are ready. */
export const GRACE_MS = 2_000
/** A group closes this long after its first peer at the latest, because the others may have stopped. */
export const GATHER_MS_MAX = 10_000
/** A coordinator tells waiting peers this often that it is alive. */
export const WAIT_EVERY_MS = 500
/** A coordinator is replaced after this much silence. */
export const COORDINATOR_SILENCE_MS = 2_000
/** A replaced coordinator is passed over this long. A silent one is used again when it speaks. */
export const PASSED_OVER_MS = 60_000
/** Groups that one peer can wait for at one coordinator. Above: dropped as `rate-limited`. */
export const GATHERINGS_OF_PEER_MAX = 256
/** Groups whose last members a coordinator remembers. Above: it forgets the oldest. */
export const GROUPS_KNOWN_MAX = 1_024
/** Peers that exchange with each other. More form a grid, which bounds the links of a peer. */
export const ROW_PEERS_MAX = 16
/** A ring has 2(n - 1) steps. Above this size their latency costs more than relays do. */
export const RING_PEERS_MAX = 8
/** An owner waits twice the computed time for parts, and at least this long. */
export const PARTS_WAIT_MS_MIN = 1_000
/** A step has stalled if no data comes for four times the computed time, and at least this long. */
export const STALL_MS_MIN = 10_000
/** Data that trickles in keeps a step alive for this many such times. Then it has stalled too. */
export const STALLS_MAX = 30
/** Rounds that one call begins. Above: `peer-unreachable`. */
export const ATTEMPTS_MAX = 4
/** Assumed until streams have moved data for a second: a home line, and a busy relay. */
export const UPLINK_KBPS_ASSUMED = 20_000
export const RELAY_KBPS_ASSUMED = 2_500
/** Lower measurements count as this rate, because short rounds leave the line idle most of the time. */
export const KBPS_MIN = 500

// ---- tasks ---------------------------------------------------------------------------------------

/** One task runs and one waits, so that a worker is not idle during a round trip. */
export const TASKS_PER_WORKER = 2
/** Workers of one page. Above: a RangeError. */
export const WORKERS_MAX = 64
/** A peer that has tasks of a page sends it a heartbeat this often. */
export const HEARTBEAT_MS = 2_000
/** The tasks of a peer are copied after this much silence: three heartbeats. */
export const SUSPECTED_MS = 6_000
/** A peer gets no more tasks after this much silence, until it answers. */
export const FAILED_MS = 10_000
/** A job waits this long for a peer that can compute its tasks. Then: `peer-unreachable`. */
export const STUCK_MS = 10_000
/** A job looks for silent peers and slow tasks this often. */
export const JOB_TICK_MS = 100
/** Tasks of a job that are begun and not accepted. This bounds the search for a peer's next task. */
export const OPEN_TASKS_MAX = 2_048
/** Tasks and bytes of one peer that wait here. Above: declined. */
export const QUEUED_TASKS_MAX = 1_024
export const QUEUED_BYTES_MAX = 2 * DATA_BYTES_MAX
/** A peer's task may use a worker this long. Above: the worker is replaced, and the task declined. */
export const PEER_TASK_MS_MAX = 300_000
/** A worker must load its script and call `serve` in this time. Above: its task is declined. */
export const WORKER_START_MS = 20_000
/** Results of an unfinished job are deleted after a week. */
export const JOB_KEPT_MS = 7 * 24 * 3_600_000

// ---- checkpoints ---------------------------------------------------------------------------------

/** Other peers that hold a checkpoint when `save` resolves. */
export const CHECKPOINT_COPIES = 3
/** Bytes of one checkpoint: four million values. Three fit on a device. Above: `too-large`. */
export const CHECKPOINT_BYTES_MAX = 16 * MIB
/** Checkpoints on one device. The DHT stores 64 MiB in all. Above: old ones are deleted. */
export const CHECKPOINTS_BYTES_MAX = 50 * MIB
/** A peer has this long to fetch a checkpoint. Then the next peer is asked. */
export const KEEP_MS = 60_000
