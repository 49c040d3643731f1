// A token bucket as one number: the time at which it will be full again. It fits into a socket's attachment, and needs no refills.

export interface Rate {
  readonly perSecond: number
  readonly burst: number
}

/** A full bucket. Any time in the past means the same. */
export const FULL = 0

export type TakeResult =
  | { readonly ok: true; readonly paidUntilMs: number }
  | { readonly ok: false; readonly retryAfterMs: number }

/** Takes `cost` tokens, or returns when they will be available. If the cost is above the burst, a full bucket goes into debt. */
export function take(paidUntilMs: number, rate: Rate, cost: number, nowMs: number): TakeResult {
  const from = Math.max(paidUntilMs, nowMs)
  const until = from + (cost / rate.perSecond) * 1_000
  const savedMs = (Math.max(rate.burst, cost) / rate.perSecond) * 1_000
  const overMs = until - nowMs - savedMs
  // Tolerates the rounding of fractions.
  return overMs <= 0.001 ? { ok: true, paidUntilMs: until } : { ok: false, retryAfterMs: Math.ceil(overMs) }
}
