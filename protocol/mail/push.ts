// Web Push settings, and the subscription with which a mailbox wakes its owner's device.

import { optionalSecret } from '../core/admission/keys.ts'
import { fixedLimits } from '../core/edge/settings/fixed-limits.ts'
import { secret } from '../core/edge/settings/setting-types.ts'

/** Pushes have no content, so the subscription's encryption keys are not needed. */
export interface Subscription {
  /** The subscription's URL at the push service. */
  readonly endpoint: string
  /** The edge's origin, which push services require as a contact address. */
  readonly contact: string
}

/** The push services of Chrome, Firefox, Safari and Edge. */
export const PUSH_SERVICES = [
  'https://fcm.googleapis.com',
  'https://*.push.services.mozilla.com',
  'https://*.push.apple.com',
  'https://*.notify.windows.com',
]

export const PUSH_SETTINGS = {
  PUSH_SECRET: secret(
    'Secret that signs [push notifications](guides/push.md): at least 32 random characters. Without it, the edge sends no pushes. Changing it invalidates all subscriptions',
    optionalSecret,
  ),
}

/**
 * The edge only calls known push services. Without this check, users could make the edge send
 * requests to any server (SSRF).
 */
export function isPushService(origin: string, env: object): boolean {
  const origins = fixedLimits({ PUSH_SERVICES }, env).PUSH_SERVICES
  return origins.some((pattern) => matchesOrigin(pattern, origin))
}

/** A pattern may contain one `*`, which stands for any text. */
function matchesOrigin(pattern: string, origin: string): boolean {
  const [prefix = '', suffix] = pattern.split('*')
  if (suffix === undefined) {
    return origin === pattern
  }

  return origin.startsWith(prefix) && origin.endsWith(suffix)
}
