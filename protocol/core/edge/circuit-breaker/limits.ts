// Limits of circuit breakers and load shedding.

/** Breakers judge the calls of this period. It is long enough for a dependency that is called once a second. */
export const BREAKER_WINDOW_MS = 10_000
/** Slices of that period, which expire one by one. */
export const BREAKER_SLICES = 10

/**
 * A slower call counts as failed, because its caller holds a request and its memory meanwhile. When 1,000 peers join a room at once, each
 * waits less.
 */
export const CALL_SLOW_MS = 5_000
/** Callers give up after this time. A mailbox that reads from a cold disk needs one or two seconds. */
export const CALL_TIMEOUT_MS = 10_000
/** A faster answer is prompt: a round trip across a continent, and the object's own work. */
export const CALL_PROMPT_MS = 500

/** The breaker of an object needs at least this many calls. Fewer can be chance, or a deploy that moved the object. */
export const OBJECT_CALLS_MIN = 5
/** The same for a class. One bad object makes at most a quarter of these calls before its own breaker opens. */
export const CLASS_CALLS_MIN = 20
/** A breaker opens if this share of its calls is bad. */
export const BREAKER_BAD_SHARE = 0.5
/** How long a breaker stays open at first. An object that moved answers again by then. */
export const BREAKER_OPEN_MS = 1_000
/** The time doubles with each failed probe, up to this. So a healthy dependency is used again within 30 s. */
export const BREAKER_OPEN_MAX_MS = 30_000
/** Number of good probes in a row that close a breaker. Each probe is a real request of a user. */
export const BREAKER_SUCCESSES = 2
/** Objects with a breaker of their own, for each class and isolate. Each takes about 1 KiB. Above: the oldest breaker is deleted. */
export const DOUBTFUL_OBJECTS_MAX = 512

/** Healthy: at least this share of the calls succeeds, and is prompt. */
export const HEALTHY_SHARE = 0.95
/** Degraded: at least this share succeeds. Below: unhealthy. */
export const DEGRADED_SHARE = 0.8

/** Requests in progress at which an isolate is overloaded. With bodies of 64 KiB they take half of its 128 MB. Settings can change it. */
export const IN_FLIGHT_MAX = 1_024
/** A request stops counting after this time. Its client is gone, or an object never answered. */
export const IN_FLIGHT_MS_MAX = 60_000
/** Above this part of `IN_FLIGHT_MAX`, requests of a priority are limited to their share. */
export const SHED_FROM = { critical: Number.POSITIVE_INFINITY, high: 1, normal: 0.75, low: 0.5 } as const
/** An isolate is overloaded, too, if this share of the calls in the window was late. */
export const OVERLOADED_LATE_SHARE = 0.5
/** How long a refused client should wait. Clients add a random time. */
export const SHED_RETRY_MS = { critical: 500, high: 1_000, normal: 2_000, low: 5_000 } as const
