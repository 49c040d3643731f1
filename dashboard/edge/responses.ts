// Reads the edge's answers about the blacklist.

import type { AuditEntry } from '../../protocol/core/edge/audit.ts'
import { isRecord, numberOr, textOr } from './json.ts'

type Json = Record<string, unknown>

const records = (value: unknown): Json[] => (Array.isArray(value) ? value.filter(isRecord) : [])
const numberOrNull = (value: unknown) => (typeof value === 'number' ? value : null)

export interface BlacklistEntry {
  readonly id: string
  readonly reason: string
  readonly source: string
  readonly sinceMs: number
  readonly untilMs: number | null
  readonly offences: number
  readonly note: string
}

export function readEntry(entry: Json): BlacklistEntry | undefined {
  if (typeof entry.id !== 'string') return undefined
  return {
    id: entry.id,
    reason: textOr(entry.reason, ''),
    source: textOr(entry.source, ''),
    sinceMs: numberOr(entry.sinceMs, 0),
    untilMs: numberOrNull(entry.untilMs),
    offences: Object.values(entry.offences ?? {}).reduce<number>((sum, count) => sum + numberOr(count, 0), 0),
    note: textOr(entry.note, ''),
  }
}

export const readBlacklist = (body: Json): BlacklistEntry[] | undefined =>
  Array.isArray(body.entries) ? records(body.entries).flatMap((entry) => readEntry(entry) ?? []) : undefined

export function readAudit(body: Json): AuditEntry[] | undefined {
  if (!Array.isArray(body.entries)) return undefined
  return records(body.entries).map(({ atMs, action, details, address, status }) => ({
    atMs: numberOr(atMs, 0),
    action: textOr(action, ''),
    details: Object.fromEntries(
      Object.entries(isRecord(details) ? details : {}).map(([name, value]) => [name, textOr(value, '')]),
    ),
    address: textOr(address, '') || null,
    status: numberOrNull(status),
  }))
}

/** Facts that only a request for one peer returns. */
export interface PeerFacts {
  readonly seenAtMs: number | null
  readonly blacklisted: BlacklistEntry | undefined
}

export const readPeerFacts = (body: Json): PeerFacts => ({
  seenAtMs: numberOrNull(body.seenAtMs),
  blacklisted: isRecord(body.blacklisted) ? readEntry({ id: body.id, ...body.blacklisted }) : undefined,
})
