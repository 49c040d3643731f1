// How often the failover machine (machine.ts) tests an edge's health, when it gives up on an edge,
// and when it returns to one.

import { EDGE_STEADY_MS } from './limits.ts'

/**
 * Number of consecutive failures after which an edge counts as failed. One failure could be a lost
 * packet, and two could be a restart.
 */
export const EDGE_FAILURES_MAX = 3
/**
 * The interval between tests of a suspect edge. An edge that is merely restarting is back
 * within about three of these intervals.
 */
export const SUSPECT_TEST_INTERVAL_MS = 400
/** The bounds of the backoff between tests of a failed edge. */
export const EDGE_PAUSE_MIN_MS = 1_000
export const EDGE_PAUSE_MAX_MS = 20_000
/**
 * The client returns to an edge after `RECOVERY_TESTS_MIN` consecutive successful tests, spread
 * over at least `EDGE_STEADY_MS`.
 */
export const RECOVERY_TESTS_MIN = 3
export const RECOVERY_TEST_INTERVAL_MS = EDGE_STEADY_MS / (RECOVERY_TESTS_MIN - 1)
/**
 * An edge that fails again within this time after the client's return must stay healthy four times
 * as long before the next return, up to `EDGE_STEADY_MAX_MS`. An edge that lasts longer starts
 * afresh. Only a return from a working edge counts, because the delay exists to prevent needless
 * moves, and every client that waits longer than its peers is apart from its rooms meanwhile.
 */
export const RELAPSE_WINDOW_MS = 600_000
export const EDGE_STEADY_MAX_MS = 600_000
/**
 * Clients return to a recovered edge at a random moment within this time, to avoid a thundering
 * herd. A client that returns one `EDGE_RETURN_PERIOD_MS` later than its peers still arrives
 * before they consider it gone (`RECONNECT_GRACE_MS`).
 */
export const EDGE_RETURN_SPREAD_MS = 10_000
