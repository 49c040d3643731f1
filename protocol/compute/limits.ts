// The limits and timeouts of compute.

import { KIB, MIB } from '../core/base/units.ts'

/**
 * The largest vector, input or result, of which a peer holds several copies in memory. A larger one fails
 * with `too-large`.
 */
export const DATA_BYTES_MAX = 64 * MIB
/** The largest frame, which is that data plus a header. A larger frame resets the stream. */
export const FRAME_BYTES_MAX = DATA_BYTES_MAX + KIB
/** The most peers of one room that compute together, which is a grid of 16 by 16. Further peers are ignored. */
export const PEERS_MAX = 256
/**
 * How long `openCompute` waits for members to answer its greeting. Members that have not opened compute never
 * answer.
 */
export const HELLO_MS = 1_500


/**
 * Larger values could overflow a float32 when summed. They cause a RangeError locally, and are dropped if a
 * peer sends them.
 */
export const VALUE_MAX = 1e30
/** A group closes this long after half of the expected peers are ready. */
export const GRACE_MS = 2_000
/**
 * A group closes at most this long after its first peer is ready, because the others may have stopped
 * averaging.
 */
export const GATHER_MS_MAX = 10_000
/** A coordinator tells waiting peers this often that it is alive. */
export const WAIT_EVERY_MS = 500
/** A coordinator is replaced after this much silence. */
export const COORDINATOR_SILENCE_MS = 2_000
/**
 * A replaced coordinator is skipped for this long. One that was merely silent is used again as soon as it
 * responds.
 */
export const SKIP_COORDINATOR_MS = 60_000
/**
 * The most groups that one peer may wait for at one coordinator. Further requests are dropped as
 * `rate-limited`.
 */
export const GATHERINGS_OF_PEER_MAX = 256
/** How many groups a coordinator remembers the members of. Beyond that, it forgets the oldest. */
export const GROUPS_KNOWN_MAX = 1_024
/**
 * The most peers that all exchange with each other. Larger groups form a grid, which limits the number of
 * links per peer.
 */
export const ROW_PEERS_MAX = 16
/** A ring has 2(n - 1) steps. Above this size their latency costs more than relays do. */
export const RING_PEERS_MAX = 8
/** An owner waits for parts for twice the estimated time, but at least this long. */
export const PARTS_WAIT_MS_MIN = 1_000
/** A step has stalled if no data arrives for four times the estimated time, but at least this long. */
export const STALL_MS_MIN = 10_000
/** Data that keeps trickling in can extend a step to at most this many stall timeouts. */
export const STALLS_MAX = 30
/** How many rounds one call attempts before it fails with `peer-unreachable`. */
export const ATTEMPTS_MAX = 4
/**
 * Rates assumed until streams have moved data for a second. They correspond to a home connection and a busy
 * relay.
 */
export const UPLINK_KBPS_ASSUMED = 20_000
export const RELAY_KBPS_ASSUMED = 2_500
/**
 * Lower measurements are rounded up to this rate, because short rounds leave the link idle most of the time.
 */
export const KBPS_MIN = 500


/** One task runs and one waits, so that a worker is not idle during a round trip. */
export const TASKS_PER_WORKER = 2
/** The most workers per page. Asking for more throws a RangeError. */
export const WORKERS_MAX = 64
/** A peer that is working on a page's tasks sends that page a heartbeat this often. */
export const HEARTBEAT_MS = 2_000
/** A peer's tasks are also assigned to others once it has missed three heartbeats. */
export const SUSPECTED_MS = 6_000
/** A peer gets no more tasks after this much silence, until it answers. */
export const FAILED_MS = 10_000
/** How long a job waits for a peer that can run its tasks before it fails with `peer-unreachable`. */
export const STUCK_MS = 10_000
/** A job looks for silent peers and slow tasks this often. */
export const JOB_TICK_MS = 100
/**
 * The most tasks of a job that are started but not yet accepted. This bounds the search for a peer's next
 * task.
 */
export const OPEN_TASKS_MAX = 2_048
/** The most tasks and bytes that one peer may have queued here. Further tasks are declined. */
export const QUEUED_TASKS_MAX = 1_024
export const QUEUED_BYTES_MAX = 2 * DATA_BYTES_MAX
/** How long a peer's task may occupy a worker. After that, the worker is replaced and the task is declined. */
export const PEER_TASK_MS_MAX = 300_000
/** How long a worker has to load its script and call `serve` before its task is declined. */
export const WORKER_START_MS = 20_000
/** Results of an unfinished job are deleted after a week. */
export const JOB_RETENTION_MS = 7 * 24 * 3_600_000


/** How many other peers hold a checkpoint when `save` resolves. */
export const CHECKPOINT_COPIES = 3
/**
 * The largest checkpoint, which is four million values. Three of them fit on one device. A larger one fails
 * with `too-large`.
 */
export const CHECKPOINT_BYTES_MAX = 16 * MIB
/**
 * The space for checkpoints on one device, out of the DHT's 64 MiB. Old checkpoints are evicted to stay
 * within it.
 */
export const CHECKPOINTS_BYTES_MAX = 50 * MIB
/** How long a peer has to fetch a checkpoint before the next peer is asked. */
export const REPLICATION_TIMEOUT_MS = 60_000
