// The service that stores the audit log, which records the requests of the deployment's
// administrators. The Worker calls `record` before it runs a request, and `complete` afterwards.
// The log is excluded from backups, so that a restore cannot overwrite it.

import { desc, eq, lt } from 'drizzle-orm'
import {
  AUDIT_PAGE_MAX,
  AUDIT_READS_EVERY_MS,
  AUDIT_RETENTION_MS,
  type AuditDetails,
  type AuditEntry,
  type AuditService,
} from '../../../protocol/core/edge/audit.ts'
import { Tables } from '../tables.ts'
import { migrations } from './migrations/index.ts'
import { entries } from './schema.ts'

/**
 * Number of recent entries that are searched for a duplicate when a read is recorded. The number is
 * small because a backup adds thousands of entries, and Cloudflare bills each row read.
 */
const DUPLICATE_SEARCH_ROWS = 20

type NewEntry = Parameters<AuditService['record']>[0]

function serializeContent({ action, address, details }: NewEntry): string {
  return JSON.stringify([action, address, details])
}

export class AuditLog implements AuditService {
  readonly #tables: Tables

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  /** Stores an entry, deletes the expired ones, and returns the time that identifies the entry. */
  record(entry: NewEntry, isRead: boolean): number {
    const db = this.#tables.write()
    const nowMs = Date.now()
    const newest = db
      .select()
      .from(entries)
      .orderBy(desc(entries.atMs))
      .limit(DUPLICATE_SEARCH_ROWS)
      .all()

    // A read that repeats a recent entry is not recorded again.
    const content = serializeContent(entry)
    const recent = newest.filter(({ atMs }) => atMs > nowMs - AUDIT_READS_EVERY_MS)
    const duplicate = recent.find((stored) => serializeContent(stored) === content)
    if (isRead && duplicate !== undefined) {
      return duplicate.atMs
    }

    // The time is the primary key, so each entry must be later than the one before.
    const atMs = Math.max(nowMs, (newest[0]?.atMs ?? 0) + 1)
    db.insert(entries)
      .values({ ...entry, atMs })
      .run()

    db.delete(entries)
      .where(lt(entries.atMs, nowMs - AUDIT_RETENTION_MS))
      .run()

    return atMs
  }

  /** Adds the outcome of a request to the entry that was recorded before it ran. */
  complete(entryId: number, status: number, details: AuditDetails): void {
    this.#tables
      .write()
      .update(entries)
      .set({ status, details })
      .where(eq(entries.atMs, entryId))
      .run()
  }

  entries(beforeMs: number): readonly AuditEntry[] {
    const older = this.#tables.read()?.select().from(entries).where(lt(entries.atMs, beforeMs))
    return older?.orderBy(desc(entries.atMs)).limit(AUDIT_PAGE_MAX).all() ?? []
  }
}
