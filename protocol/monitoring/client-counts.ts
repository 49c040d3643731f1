// The counts of a client between two reports: time without an edge, links that left a path, and errors.

import { CLIENT_EVENTS_MAX, CLIENT_SECONDS_MAX } from './limits.ts'

/** Errors that the application causes itself, such as `aborted`, are not counted. */
export const COUNTED_ERRORS = [
  'timeout',
  'version-mismatch',
  'edge-unreachable',
  'not-allowed',
  'wrong-password',
  'room-full',
  'rate-limited',
  'too-large',
  'queue-full',
  'peer-unreachable',
  'mailbox-full',
  'unverified',
  'storage-failed',
  'reset',
  'quota',
] as const

const LIMITS = {
  watchedMs: CLIENT_SECONDS_MAX * 1_000,
  offlineMs: CLIENT_SECONDS_MAX * 1_000,
}

/** A report names a count by its position here. Add new names at the end. */
export const CLIENT_COUNTS = [
  'watchedMs',
  'offlineMs',
  'directEnded',
  'directSeconds',
  'relayEnded',
  'relaySeconds',
  ...COUNTED_ERRORS,
] as const

export type ClientCountName = (typeof CLIENT_COUNTS)[number]
export type ClientCounts = Partial<Record<ClientCountName, number>>

/** Returns as much of a count as the edge believes. */
export function believedCount(counts: ClientCounts, name: ClientCountName): number {
  return Math.min(counts[name] ?? 0, LIMITS[name as keyof typeof LIMITS] ?? CLIENT_EVENTS_MAX)
}
