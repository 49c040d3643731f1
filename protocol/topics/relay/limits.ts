// Limits of a relay object, and the settings that change them.

import { integer, type ValuesOf } from '../../core/edge/settings/setting-types.ts'

/**
 * The CPU time of one socket write, as measured in workerd by bench/topics.ts. The simulator and the cost
 * page use it too.
 */
export const WRITE_MS = 0.062

export const TOPIC_SETTINGS = {
  // An object writes to its sockets sequentially. At the default, the last subscriber waits 31 ms.
  TOPIC_SOCKETS_MAX: integer(
    'Subscribers per relay object of a topic. Further subscribers are sent to a child object',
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
    'Messages per second in one topic, counting each kilobyte as a message. The busiest addresses get `rate-limited` first',
    { default: 100, min: 1, max: 10_000 },
  ),
  TOPIC_PAUSE_MICROSECONDS: integer(
    'Time per subscriber for which a busy relay object batches messages. The default keeps its CPU about half idle',
    { default: Math.round(2 * WRITE_MS * 1_000), min: 0, max: 1_000 },
  ),
}
export type RelaySettings = ValuesOf<typeof TOPIC_SETTINGS>

/** The timeout of a call to another object. The call is retried once. */
export const RELAY_CALL_TIMEOUT_MS = 2_000
/**
 * While an object has messages to forward, it sets an alarm this far ahead, so that it is restarted after a
 * crash.
 */
export const CRASH_CHECK_MS = 15_000
