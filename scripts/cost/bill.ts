// Computes the cost of usage, with and without the plan's included amounts.

import { FREE_A_DAY, FREE_STORED_GB, METERS, type Meter, PLAN_DOLLARS, PRICES } from './prices.ts'
import type { Usage } from './usage.ts'

const dollarsFor = (meter: Meter, used: number) => (used / 1e6) * PRICES[meter].perMillion

/** The cost of this usage when the included amounts are used up. */
export function marginalDollars(usage: Usage): number {
  return METERS.reduce((sum, meter) => sum + dollarsFor(meter, usage[meter]), 0)
}

export function dollarsBeyond(usage: Usage, meter: Meter): number {
  return dollarsFor(meter, Math.max(0, usage[meter] - PRICES[meter].included))
}

export function monthlyDollars(usage: Usage): number {
  return METERS.reduce((sum, meter) => sum + dollarsBeyond(usage, meter), PLAN_DOLLARS)
}

/** The meters that exceed the Free plan, if the month's usage is the same each day. */
export function overFree(usage: Usage): readonly Meter[] {
  const daily = (Object.keys(FREE_A_DAY) as (keyof typeof FREE_A_DAY)[]).filter(
    (meter) => usage[meter] / 30 > FREE_A_DAY[meter],
  )
  return usage.storedGbMonths > FREE_STORED_GB ? [...daily, 'storedGbMonths'] : daily
}
