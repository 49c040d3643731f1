// The settings with which an operator configures rooms: their size, their presence timeout and
// their rate limits. `roomConfig` reads them from the environment, with the defaults in limits.ts.

import type { Rate } from '../../core/base/token-bucket.ts'
import { KIB } from '../../core/base/units.ts'
import {
  integer,
  memoized,
  type RawValuesOf,
  readSettings,
} from '../../core/edge/settings/setting-types.ts'
import * as limits from './limits.ts'

export interface RoomConfig {
  readonly peersMax: number
  readonly presenceTimeoutMs: number
  /** Each socket's rate limit for messages, whose costs are counted in tokens (limits.ts). */
  readonly tokens: Rate
  /** Each socket's bandwidth limit. */
  readonly bytes: Rate
}

export const ROOM_SETTINGS = {
  ROOM_PEERS_MAX: integer(
    'Maximum number of members in a room. Further joins are refused with `room-full`',
    {
      default: limits.ROOM_PEERS_MAX,
      min: 1,
      max: limits.ROOM_PEERS_CEILING,
    },
  ),
  PRESENCE_TIMEOUT_MS: integer('How long a room keeps a member that has stopped pinging, in ms', {
    default: limits.PRESENCE_TIMEOUT_MS,
    min: 1_000,
    max: 600_000,
  }),
  ROOM_TOKENS_PER_SECOND: integer(
    'Rate limit of each socket, in tokens per second. A message costs one token, each additional frame in it 1/8, and a broadcast 1/64 per member',
    { default: limits.TOKENS_PER_SECOND, min: 1, max: 1_000_000 },
  ),
  ROOM_BYTES_PER_SECOND: integer('Bandwidth limit of each socket, in bytes per second', {
    default: limits.BYTES_PER_SECOND,
    min: KIB,
    max: 2 ** 30,
  }),
}

export type RoomSettings = RawValuesOf<typeof ROOM_SETTINGS>

const SETTING_NAMES = Object.keys(ROOM_SETTINGS) as (keyof RoomSettings)[]

/** Throws RangeError naming the setting that is invalid. */
export const roomConfig = memoized(SETTING_NAMES, readRoomConfig)

function readRoomConfig(env: RoomSettings): RoomConfig {
  const settings = readSettings(ROOM_SETTINGS, env)
  const tokensPerSecond = settings.ROOM_TOKENS_PER_SECOND
  const bytesPerSecond = settings.ROOM_BYTES_PER_SECOND

  // A burst lasts as long at the configured rate as it does at the default rate.
  const tokenBurstSeconds = limits.TOKENS_BURST / limits.TOKENS_PER_SECOND
  const byteBurstSeconds = limits.BYTES_BURST / limits.BYTES_PER_SECOND

  return {
    peersMax: settings.ROOM_PEERS_MAX,
    presenceTimeoutMs: settings.PRESENCE_TIMEOUT_MS,
    tokens: { perSecond: tokensPerSecond, burst: tokensPerSecond * tokenBurstSeconds },
    bytes: { perSecond: bytesPerSecond, burst: bytesPerSecond * byteBurstSeconds },
  }
}
