// Parses this feature's settings, and caches them until they change.

import { PROTECTION_SETTINGS } from '../../../protocol/admin/protection/limits.ts'
import {
  memoized,
  type RawValuesOf,
  readSettings,
} from '../../../protocol/core/edge/settings/setting-types.ts'
import type { Env } from '../../core/feature.ts'

type RawProtectionSettings = RawValuesOf<typeof PROTECTION_SETTINGS>

const read = memoized(
  ['CONNECTIONS_MAX', 'ADDRESSES', 'ATTACK_SENSITIVITY'],
  (raw: RawProtectionSettings) => readSettings(PROTECTION_SETTINGS, raw),
)

/** Throws RangeError if a setting is invalid. */
export const protectionSettings = (env: Env) => read(env as RawProtectionSettings)
