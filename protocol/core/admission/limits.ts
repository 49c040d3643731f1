// Limits of admission: how much work a pass costs, and how long challenges and passes last.

/**
 * How long a client has to solve a challenge. This is enough for a slow phone, even if it sleeps
 * for part of that time. Older challenges are `expired`.
 */
export const CHALLENGE_LIFETIME_MS = 600_000

/**
 * Number of passes per hour that each isolate issues to one address without a proof of work. This
 * covers page reloads, or a few people behind one address. Further requests are refused, and the
 * client gets a new challenge that requires a proof of work.
 */
export const FREE_PASSES_PER_HOUR = 20

/**
 * The number of puzzles in one proof of work. Sixteen small puzzles take a much more predictable
 * time to solve than one large puzzle.
 */
export const PROOF_OF_WORK_PUZZLES = 16
/**
 * The default number of leading zero bits per puzzle. That makes 2^20 hashes in total, or about a
 * second on one browser thread.
 */
export const PROOF_OF_WORK_BITS = 16
/**
 * The maximum difficulty requires 64 times as much work as the default, or about a minute in a
 * browser. Anything harder would lock out users without stopping a native solver.
 */
export const PROOF_OF_WORK_BITS_MAX = 22

/**
 * Above this number of passes per second in one isolate, every client needs a proof of work. An
 * ordinary traffic spike stays below this rate.
 */
export const CALM_PASSES_PER_SECOND = 64

/** The lifetime of a pass, which is also how long a banned peer may still hold a valid one. */
export const PASS_LIFETIME_MS = 3_600_000
/**
 * A client requests a new pass from its room before the old one expires. The lead time is chosen at
 * random, between half of this value and the full value. The jitter keeps clients that joined
 * together from renewing together.
 */
export const PASS_RENEWAL_MS = 900_000

export const CHALLENGE_BYTES = 32
/** The solution of each puzzle is a 32-bit number. */
export const PROOF_OF_WORK_BYTES = 4 * PROOF_OF_WORK_PUZZLES

/**
 * The value of `SCOPE.client`. A client needs no other scope, and having this one as a separate
 * constant lets bundlers leave `SCOPE` out of a page.
 */
export const CLIENT_SCOPE = 3

/**
 * What a challenge may be used for. A challenge that the edge has made is valid only for that edge
 * and one network. Do not reuse the number of a removed scope.
 */
export const SCOPE = {
  /** Getting a pass. */
  pass: 1,
  /** Sending mail to one particular mailbox. */
  mail: 2,
  /** Getting a pass with a challenge that the client has made itself. Only its time is checked. */
  client: CLIENT_SCOPE,
  /** Getting a pass without a proof of work. Only the peer that it was issued for can use it. */
  voucher: 4,
} as const
