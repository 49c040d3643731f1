// The settings of an edge for private routes. Peers read them in the directory.

import { type Given, integer, text } from '../core/edge/settings/setting-types.ts'
import { isPeerId } from '../core/identity/peer-id.ts'

export const PRIVATE_SETTINGS = {
  PRIVATE_TICK_MS: integer(
    'how often each user of private routes sends a cell. Shorter is faster, and costs more bandwidth. Open pages must reload after a change',
    { default: 5_000, min: 100, max: 60_000 },
  ),
  PRIVATE_HOPS: text(
    'the only peers that may be hops of private routes, as ids with commas. Without it, any peer may',
    '',
    'must be peer ids with commas',
    (given) => {
      const ids = given.split(/[\s,]+/).filter(Boolean)
      return ids.every(isPeerId) ? ids : undefined
    },
  ),
  PRIVATE_KEY_TICKS: integer(
    'ticks after which the hops of private routes change their keys. Open pages must reload after a change',
    {
      default: 720,
      min: 24,
      max: 720,
    },
  ),
}
export type PrivateSettings = Given<typeof PRIVATE_SETTINGS>
