// Checks the settings that an application gives to `configure()`.

import { CHOICES, type ConnectionSettings, DEFAULTS } from '../../protocol/connections/settings.ts'
import { SHARES } from '../../protocol/core/base/traffic.ts'
import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import { checkChoice, checkOptions } from '../core/index.ts'

type Name = keyof ConnectionSettings

/** These switch something off at 0. All other numbers must be greater. */
const MAY_BE_ZERO =
  /^(chosenLinks|superLinks|hubLinks|shapeDelayMs|betterBy|keptMin|\w+(GatherMs|Points|Fraction|FromBytes))$/
const FRACTIONS = /^(shrinkAt|keptMin|busyAbove|busyFactor|quietBelow|\w+Fraction)$/
/** In each row, no setting may be above the next. */
const ORDERS: readonly (readonly Name[])[] = [
  ['chosenLinks', 'degree'],
  ['degreeLow', 'degree', 'degreeHigh', 'degreeMax'],
  ['linksMin', 'linksMax'],
  ['serverLinksMin', 'serverDegree', 'serverLinksMax'],
  ['regularFrom', 'largeFrom'],
  ['suspectMs', 'failMs'],
  ['retryMs', 'retryMaxMs'],
]

/** Returns the settings with the changes. Throws if a change is invalid. */
export function changedSettings(
  settings: ConnectionSettings,
  changes: Partial<ConnectionSettings>,
): ConnectionSettings {
  checkOptions('configure', changes, Object.keys(DEFAULTS))
  checkOptions('configure: shares', changes?.shares, SHARES)
  const changed = { ...settings, ...changes, shares: { ...settings.shares, ...changes?.shares } }
  for (const [name, value] of Object.entries(changed)) {
    if (name in CHOICES) checkChoice(`configure: ${name}`, value, CHOICES[name as keyof typeof CHOICES])
    else if (name === 'supernodes') checkSupernodes(value)
    else if (name !== 'shares') checkNumber(name, value)
  }
  for (const share of SHARES)
    for (const name of ['weight', 'minKbps', 'maxKbps'] as const)
      checkNumber(`shares.${share}.${name}`, changed.shares[share]?.[name])
  for (const order of ORDERS) checkOrder(changed, order)
  return changed
}

function checkSupernodes(value: unknown): void {
  if (!Array.isArray(value) || !value.every(isPeerId))
    throw new TypeError('configure: supernodes must be an array of peer ids')
}

function checkNumber(name: string, value: unknown): void {
  if (typeof value !== 'number' || Number.isNaN(value))
    throw new TypeError(`configure: ${name} must be a number`)
  if (MAY_BE_ZERO.test(name) ? value < 0 : value <= 0)
    throw new RangeError(
      `configure: ${name} must be ${MAY_BE_ZERO.test(name) ? 'at least' : 'more than'} 0, not ${value}`,
    )
  if (FRACTIONS.test(name) && value > 1)
    throw new RangeError(`configure: ${name} must be at most 1, not ${value}`)
  if (!Number.isFinite(value) && !name.endsWith('Kbps'))
    throw new RangeError(`configure: ${name} must be finite`)
}

function checkOrder(settings: ConnectionSettings, [first, second, ...rest]: readonly Name[]): void {
  if (first === undefined || second === undefined) return
  const [low, high] = [settings[first], settings[second]]
  if (low > high)
    throw new RangeError(`configure: ${first} (${low}) must not be above ${second} (${high}); change both`)
  checkOrder(settings, [second, ...rest])
}
