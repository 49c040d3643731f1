// The feature `failover`, which `waypost` exports.

import type { Feature } from './core/api.ts'

/**
 * Lets the client use several edges. It switches to the next one when its edge fails or is drained,
 * and returns afterwards.
 *
 * @example
 * const waypost = await connect(['https://one.example/edge', 'https://two.example/edge'], {
 *   features: [failover],
 * })
 */
export const failover: Feature = {
  name: 'failover',
  load: () => import('./core/host/open-failover.ts'),
}
