// The edge's settings for private routes. Peers learn them from the hop directory.

import { integer, type RawValuesOf, text } from '../../core/edge/settings/setting-types.ts'
import { isPeerId } from '../../core/identity/peer-id.ts'
import { DEFAULT_TICK_MS } from './limits.ts'

/** The number of ticks after which hops rotate their keys. */
export const PRIVATE_KEY_TICKS = 720

export const PRIVATE_SETTINGS = {
  PRIVATE_TICK_MS: integer(
    'Interval in ms at which each user of private routes sends a cell. Shorter ticks lower latency but use more bandwidth. Open pages must reload after a change',
    { default: DEFAULT_TICK_MS, min: 100, max: 60_000 },
  ),
  PRIVATE_HOPS: text(
    'Comma-separated ids of the only peers that may be hops of private routes. If empty, any peer may',
    {
      default: '',
      requirement: 'must be a comma-separated list of peer ids',
      parse: (list) => {
        const ids = list.split(/[\s,]+/).filter(Boolean)
        return ids.every(isPeerId) ? ids : undefined
      },
    },
  ),
}
export type PrivateSettings = RawValuesOf<typeof PRIVATE_SETTINGS>
