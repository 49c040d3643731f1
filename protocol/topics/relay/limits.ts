// Limits of a relay object, and the settings that change them.

import { integer, type ValuesOf } from '../../core/edge/settings/setting-types.ts'

/**
 * The CPU time of one socket write, as measured in workerd by bench/topics.ts. The simulator and
 * the cost estimates in docs/cost.md use it too.
 */
export const WRITE_MS = 0.062

export const TOPIC_SETTINGS = {
  // An object writes to its sockets sequentially. With the default of 500, the last subscriber
  // receives a message 31 ms after the first.
  TOPIC_SOCKETS_MAX: integer(
    'Maximum subscribers per relay object of a topic. Further subscribers are redirected to a child object',
    {
      default: 500,
      min: 2,
      max: 30_000,
    },
  ),
  TOPIC_REGION_MIN: integer(
    'Number of subscribers in one region at which a topic starts a relay object there',
    {
      default: 5,
      min: 1,
      max: 30_000,
    },
  ),
  TOPIC_MESSAGES_PER_SECOND: integer(
    'Maximum messages per second in one topic, counting each kilobyte as a message. The busiest IP addresses are limited first',
    { default: 100, min: 1, max: 10_000 },
  ),
  TOPIC_PAUSE_MICROSECONDS: integer(
    'How long a busy relay object collects messages before it writes them as a batch, per subscriber. The default leaves its CPU about half idle',
    { default: Math.round(2 * WRITE_MS * 1_000), min: 0, max: 1_000 },
  ),
}
export type RelaySettings = ValuesOf<typeof TOPIC_SETTINGS>

/** The timeout of a call to another object. The call is retried once. */
export const RELAY_CALL_TIMEOUT_MS = 2_000
/**
 * While an object has messages to forward, it sets an alarm this far ahead, so that it is restarted
 * after a crash.
 */
export const CRASH_CHECK_MS = 15_000
