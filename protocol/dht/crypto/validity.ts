// Checks lifetimes. A record is valid from shortly before its creation time, because clocks differ, until its TTL ends.

import { DHT_AHEAD_MS, DHT_TTL_SECONDS_MAX, DHT_TTL_SECONDS_MIN } from '../limits.ts'

export type TtlKind = keyof typeof DHT_TTL_SECONDS_MAX

export function isLasting(kind: TtlKind, ttlSeconds: number): boolean {
  return ttlSeconds >= DHT_TTL_SECONDS_MIN && ttlSeconds <= DHT_TTL_SECONDS_MAX[kind]
}

export interface Times {
  readonly createdMs: number
  readonly ttlSeconds: number
}

export function isTimely(kind: TtlKind, { createdMs, ttlSeconds }: Times, nowMs: number): boolean {
  if (!isLasting(kind, ttlSeconds)) return false
  return createdMs <= nowMs + DHT_AHEAD_MS && createdMs + ttlSeconds * 1_000 > nowMs
}
