// The audit log, which records each use of the admin token. The Worker writes it, and a service
// stores it.

import { DAY_MS } from '../base/units.ts'

/**
 * Entries are deleted only by age, with no limit on their number, so that an attacker cannot evict
 * an entry by flooding the log.
 */
export const AUDIT_RETENTION_MS = 90 * DAY_MS
/**
 * Monitoring tools poll constantly, so identical reads from one address are recorded only once in
 * this period.
 */
export const AUDIT_DUPLICATE_WINDOW_MS = 600_000
export const AUDIT_PAGE_MAX = 500
/** Maximum length of a value in an audit entry. Longer values are truncated. */
export const AUDIT_VALUE_LENGTH_MAX = 1_024

export type AuditDetails = Readonly<Record<string, string>>

export interface AuditEntry {
  /**
   * The time of the entry, which also identifies it. Entries recorded in the same millisecond get
   * consecutive timestamps.
   */
  readonly atMs: number
  /** The route, such as `PUT /v1/backup/storage`. */
  readonly action: string
  readonly details: AuditDetails
  /** The caller's IP address. Null on a local edge. */
  readonly address: string | null
  /**
   * The HTTP status of a request that changes something. It is null for reads, and for requests
   * whose outcome is unknown.
   */
  readonly status: number | null
}

export interface AuditService {
  /**
   * Records an entry and returns its id, which is its `atMs`. With `isRead`, a recent entry with
   * the same content may be reused.
   */
  record(entry: Pick<AuditEntry, 'action' | 'details' | 'address'>, isRead: boolean): number
  /** Adds the outcome of a request to the entry that `record` made before it ran. */
  complete(entryId: number, status: number, details: AuditDetails): void
  /** Returns one page of entries, newest first. */
  entries(beforeMs: number): readonly AuditEntry[]
}
