// Limits of a relay object.

/**
 * The CPU time of one socket write, as measured in workerd by bench/topics.ts. The simulator uses
 * it too.
 */
export const WRITE_MS = 0.062

export const TOPIC_LIMITS = {
  /**
   * Subscribers of one relay object. Further ones are redirected to a child. An object writes to
   * its sockets sequentially, so the last subscriber receives a message 31 ms after the first.
   */
  TOPIC_SOCKETS_MAX: 500,
  /** The number of subscribers in one region at which a topic starts a relay object there. */
  TOPIC_REGION_MIN: 5,
  /** Each kilobyte counts as a message. The busiest IP addresses are limited first. */
  TOPIC_MESSAGES_PER_SECOND: 100,
  /**
   * How long a busy object collects messages before it writes them as a batch, for each subscriber.
   * This leaves its CPU about half idle.
   */
  TOPIC_PAUSE_MICROSECONDS: Math.round(2 * WRITE_MS * 1_000),
}
export type RelaySettings = Readonly<typeof TOPIC_LIMITS>

/** The timeout of a call to another object. The call is retried once. */
export const RELAY_CALL_TIMEOUT_MS = 2_000
/**
 * While an object has messages to forward, it sets an alarm this far ahead, so that it is restarted
 * after a crash.
 */
export const CRASH_CHECK_MS = 15_000
