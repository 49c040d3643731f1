// Limits and settings of Web Push.

import { optionalSecret } from '../../core/admission/keys.ts'
import { isOrigin } from '../../core/edge/settings/filter-lists.ts'
import { secret, text } from '../../core/edge/settings/setting-types.ts'

/** A device that stays away gets at most one push in this time, however much mail arrives. */
export const PUSH_EVERY_MS = 600_000
/** After a push that the service did not accept, the next mail may cause another one this soon. */
export const PUSH_RETRY_MS = 30_000
export const PUSH_ANSWER_MS = 5_000
/** The service keeps a push this long for a device that is switched off. */
export const PUSH_TTL_S = 7 * 86_400
/** RFC 8292 allows a day. */
export const VAPID_LIFETIME_S = 12 * 3_600
export const ENDPOINT_LENGTH_MAX = 2_048

/** The services of Chrome, Firefox, Safari and Edge. */
const SERVICES =
  'https://fcm.googleapis.com,https://*.push.services.mozilla.com,https://*.push.apple.com,https://*.notify.windows.com'

export const PUSH_SETTINGS = {
  PUSH_SERVICES: text(
    'origins of the push services that the edge may call, with commas between',
    SERVICES,
    'must be origins like https://push.example or https://*.push.example, with commas between',
    (given) => {
      const origins = given.split(',').map((origin) => origin.trim())
      return origins.every((origin) => isOrigin(origin.replace('//*.', '//'))) ? origins : undefined
    },
  ),
  PUSH_SECRET: secret(
    'signs [pushes](guides/push.md). At least 32 random bytes in base64url. Without it, the edge sends none. A new one ends all subscriptions',
    optionalSecret,
  ),
}

/** The edge calls only known services. Otherwise users could make it send requests to any server. */
export function isPushService(origins: readonly string[], origin: string): boolean {
  return origins.some((known) => {
    const [start = '', end] = known.split('*')
    return end === undefined ? origin === known : origin.startsWith(start) && origin.endsWith(end)
  })
}
