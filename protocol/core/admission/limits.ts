// Limits of admission: how much work a pass costs, and how long challenges and passes last.

/** The time for the work. Enough for a slow phone that sleeps in between. After it: `expired`. */
export const CHALLENGE_LIFETIME_MS = 600_000

/**
 * Passes that each isolate gives to one address in an hour without work: a person who reloads a page, or a few people behind one address.
 * Above this: `expired`, with a challenge that asks for work.
 */
export const FREE_PASSES_PER_HOUR = 20

/** Puzzles in one proof of work. The time for one large puzzle varies fivefold, for sixteen small ones by a quarter. */
export const PROOF_OF_WORK_PUZZLES = 16
/** Zeros at the beginning of each puzzle's hash. 2^20 hashes in total, or about a second in one thread of a browser. */
export const PROOF_OF_WORK_BITS = 16
/** Sixty-four times as much, or a minute. More would keep people out, but no native solver. */
export const PROOF_OF_WORK_BITS_MAX = 22

/** Passes a second of one isolate. Above this, everybody must work. An application that opens everywhere at once stays below. */
export const PASSES_PER_SECOND_CALM = 64

/** A blocked peer may keep a pass for this long. */
export const PASS_LIFETIME_MS = 3_600_000
/**
 * A client asks its room for the next pass between this time and half of it before the end. The moment is random, so that clients that came
 * together do not ask together.
 */
export const PASS_RENEWAL_MS = 900_000

