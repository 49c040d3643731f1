// When the circuit breakers (circuit-breaker.ts) open and close. Each Durable Object has a breaker
// of its own, and shares a second one with all objects of its class.

/**
 * The timeout for calls to Durable Objects. It is generous because a mailbox can take one or two
 * seconds to load its data from disk.
 */
export const CALL_TIMEOUT_MS = 10_000

/**
 * Minimum number of calls before an object's breaker can open. Fewer failures could be due to
 * chance, or to a deploy that moved the object.
 */
export const OBJECT_CALLS_MIN = 5
/** A class's breaker needs more calls, so that a single failing object trips its own first. */
export const CLASS_CALLS_MIN = 4 * OBJECT_CALLS_MIN

export const BREAKER = {
  /**
   * Length of the window over which calls are counted. This is long enough to evaluate a dependency
   * that is called only once a second.
   */
  windowMs: 10_000,
  /** The window is divided into this many time slices, so that calls expire gradually. */
  slices: 10,
  /** The fraction of bad calls at which the breaker opens. */
  badShare: 0.5,
  /**
   * A call that takes this long is bad, even if it succeeds. Even when 1,000 peers join a room at
   * once, each join is faster.
   */
  badAfterMs: 5_000,
  /**
   * A call that takes longer than this counts as late. The threshold allows for a round trip across
   * a continent and for the object's own work.
   */
  lateAfterMs: 500,
  /**
   * How long the breaker stays open the first time. This is long enough for an object that
   * Cloudflare is migrating to become reachable again. Each failed probe doubles it, up to
   * `openMaxMs`.
   */
  openMs: 1_000,
  openMaxMs: 30_000,
  /** Number of consecutive successful probes that close the breaker. */
  successes: 2,
  /** A probe counts as failed if it has no result after this time. */
  probeMs: CALL_TIMEOUT_MS,
  /** A dependency is healthy if at least this share of calls succeeds without being late. */
  healthyFromShare: 0.95,
  /** A dependency is unhealthy if less than this share of calls succeeds. */
  unhealthyBelowShare: 0.8,
} as const
