// Validates the settings that an application passes to `configure()`.

import { DEGREE_MAX } from '../../protocol/connections/limits.ts'
import {
  CHOICES,
  type ConnectionSettings,
  DEFAULTS,
  NUMBERS,
  RATES,
  SETTING_RANGES,
} from '../../protocol/connections/settings.ts'
import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import { checkChoice, checkOptions } from '../core/index.ts'

/** How long the answer to a ping may take on a slow but healthy link. */
const PONG_WAIT_MS = 1_500

/** In each pair, the first setting must not exceed the second. */
const ORDERED_PAIRS = [
  ['degreeLow', 'degree'],
  ['degree', 'degreeHigh'],
  ['linksMin', 'linksMax'],
  ['serverLinksMin', 'serverLinksMax'],
  ['suspectMs', 'failMs'],
  ['hubsMin', 'hubsMax'],
  ['hubReleasePercent', 'hubPromotePercent'],
] as const

/** Returns the settings with the changes applied. Throws if the result is invalid. */
export function applySettings(
  settings: ConnectionSettings,
  changes: Partial<ConnectionSettings>,
): ConnectionSettings {
  checkOptions('configure', changes, Object.keys(DEFAULTS))

  const merged = { ...settings, ...changes }
  for (const [name, value] of Object.entries(merged)) {
    if (name in CHOICES) {
      checkChoice(`configure: ${name}`, value, CHOICES[name as keyof typeof CHOICES])
    } else if (name in RATES || name in NUMBERS) {
      checkNumber(name, value)
    }
  }

  if (!Array.isArray(merged.supernodes) || !merged.supernodes.every(isPeerId)) {
    throw new TypeError('configure: supernodes must be an array of peer ids')
  }

  for (const [low, high] of ORDERED_PAIRS) {
    if (merged[low] > merged[high]) {
      throw new RangeError(
        `configure: ${low} (${merged[low]}) must not exceed ${high} (${merged[high]})`,
      )
    }
  }

  for (const [name, [min, max]] of Object.entries(SETTING_RANGES)) {
    const value = merged[name as keyof typeof SETTING_RANGES]
    if (value < min || value > max) {
      throw new RangeError(`configure: ${name} must be from ${min} to ${max}, not ${value}`)
    }
  }

  // Otherwise a healthy but idle link would be suspected, or even closed, between two pings.
  if (merged.suspectMs < merged.pingIntervalMs + PONG_WAIT_MS) {
    throw new RangeError(
      `configure: suspectMs must exceed pingIntervalMs by at least ${PONG_WAIT_MS}`,
    )
  }

  if (merged.degreeHigh > DEGREE_MAX) {
    throw new RangeError(`configure: degreeHigh must be at most ${DEGREE_MAX}`)
  }

  return merged
}

function checkNumber(name: string, value: unknown): void {
  if (typeof value !== 'number' || Number.isNaN(value)) {
    throw new TypeError(`configure: ${name} must be a number`)
  }

  const mayBeZero = name === 'superLinks' || name === 'hubLinks'
  if (value === 0 && mayBeZero) {
    return
  }

  if (value <= 0) {
    throw new RangeError(`configure: ${name} must be positive, not ${value}`)
  }

  // Only a rate may be `Infinity`, which means unlimited.
  if (name in NUMBERS && !Number.isFinite(value)) {
    throw new RangeError(`configure: ${name} must be finite`)
  }
}
