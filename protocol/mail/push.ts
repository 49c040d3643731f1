// Web Push settings, and the subscription with which a mailbox wakes its owner's device.

import { optionalSecret } from '../core/admission/keys.ts'
import { isOrigin } from '../core/edge/settings/filter-lists.ts'
import { secret, text } from '../core/edge/settings/setting-types.ts'

/** Pushes have no content, so the subscription's encryption keys are not needed. */
export interface Subscription {
  /** The subscription's URL at the push service. */
  readonly endpoint: string
  /** The edge's origin, which push services require as a contact address. */
  readonly contact: string
}

/** The push services of Chrome, Firefox, Safari and Edge. */
const SERVICES =
  'https://fcm.googleapis.com,https://*.push.services.mozilla.com,https://*.push.apple.com,https://*.notify.windows.com'

export const PUSH_SETTINGS = {
  PUSH_SERVICES: text(
    'Comma-separated origins of the push services that the edge may call',
    SERVICES,
    'must be a comma-separated list of origins, such as https://push.example or https://*.push.example',
    (value) => {
      const origins = value.split(',').map((origin) => origin.trim())
      return origins.every((origin) => isOrigin(origin.replace('//*.', '//'))) ? origins : undefined
    },
  ),
  PUSH_SECRET: secret(
    'Secret that signs [push notifications](guides/push.md): at least 32 random characters. Without it, the edge sends no pushes. Changing it invalidates all subscriptions',
    optionalSecret,
  ),
}

/**
 * The edge only calls known push services. Without this check, users could make the edge send
 * requests to any server (SSRF).
 */
export function isPushService(origins: readonly string[], origin: string): boolean {
  return origins.some((known) => {
    const [start = '', end] = known.split('*')
    return end === undefined ? origin === known : origin.startsWith(start) && origin.endsWith(end)
  })
}
