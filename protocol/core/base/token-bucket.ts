// A token bucket stored as a single number: the time at which it will be full again (the GCRA
// algorithm). This fits into a socket's attachment, and needs no timer for refills.

export interface Rate {
  readonly perSecond: number
  readonly burst: number
}

/** The state of a full bucket. Any other time in the past also means that the bucket is full. */
export const FULL = 0

export type TakeResult =
  | { readonly ok: true; readonly paidUntilMs: number }
  | { readonly ok: false; readonly retryAfterMs: number }

/**
 * Takes `cost` tokens, or returns how long to wait for them. A cost larger than the burst size is
 * allowed if the bucket is full. The bucket then takes correspondingly longer to refill.
 */
export function take(paidUntilMs: number, rate: Rate, cost: number, nowMs: number): TakeResult {
  const from = Math.max(paidUntilMs, nowMs)
  const until = from + (cost / rate.perSecond) * 1_000
  const savedMs = (Math.max(rate.burst, cost) / rate.perSecond) * 1_000
  const overMs = until - nowMs - savedMs

  // The tolerance absorbs floating-point rounding.
  return overMs <= 0.001
    ? { ok: true, paidUntilMs: until }
    : { ok: false, retryAfterMs: Math.ceil(overMs) }
}
