// The audit log, which records each use of the admin token. workers/core/audit.ts writes it, and a Bookkeeper service stores it.

/** Entries are deleted by age and never by count, so that a flood of requests cannot push one out. */
export const AUDIT_RETENTION_MS = 90 * 86_400_000
/** Monitors repeat their reads all the time, so identical reads from one address are recorded once in this period. */
export const AUDIT_READS_EVERY_MS = 600_000
export const AUDIT_PAGE_MAX = 500
/** Longer values are cut off. */
export const AUDIT_VALUE_LENGTH_MAX = 1_024

export type AuditDetails = Readonly<Record<string, string>>

export interface AuditEntry {
  /** Identifies the entry. Entries of the same millisecond get consecutive times. */
  readonly atMs: number
  /** The route, such as `PUT /v1/backup/storage`. */
  readonly action: string
  readonly details: AuditDetails
  /** The caller's IP address. Null on a local edge. */
  readonly address: string | null
  /** The HTTP status of a change. Null for a read, and if the outcome is unknown. */
  readonly status: number | null
}

export interface AuditService {
  /** Returns the `atMs` of the entry. With `isRead`, that may be a recent entry with the same content. */
  record(entry: Pick<AuditEntry, 'action' | 'details' | 'address'>, isRead: boolean): number
  complete(atMs: number, status: number, details: AuditDetails): void
  /** Returns a page, the newest first. */
  entries(beforeMs: number): readonly AuditEntry[]
}
