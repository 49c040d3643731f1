// The service that stores the audit log, which records the requests of the deployment's
// administrators. The Worker calls `record` before it runs a request, and `complete` afterwards
// unless the request is read-only. The log is excluded from backups, so that a restore cannot
// overwrite it.

import { desc, eq, lt } from 'drizzle-orm'
import {
  AUDIT_DUPLICATE_WINDOW_MS,
  AUDIT_PAGE_MAX,
  AUDIT_RETENTION_MS,
  type AuditDetails,
  type AuditEntry,
  type AuditService,
} from '../../../protocol/core/edge/audit.ts'
import { Tables } from '../tables.ts'
import { migrations } from './migrations/index.ts'
import { entries as entriesTable } from './schema.ts'

/**
 * Number of entries that are searched for a duplicate. It is small because a backup adds thousands
 * of entries, and Cloudflare bills each row that a query reads.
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

  /**
   * Stores an entry, deletes the expired ones, and returns the time that identifies the entry. A
   * read-only request that repeats a recent one gets that one's entry instead.
   */
  record(entry: NewEntry, isReadOnly: boolean): number {
    const db = this.#tables.write()
    const nowMs = Date.now()

    const duplicate = isReadOnly ? this.#findRecentDuplicate(entry, nowMs) : undefined
    if (duplicate !== undefined) {
      return duplicate.atMs
    }

    // The time is the primary key, so each entry must be later than the one before.
    const [previous] = this.#listBefore(Number.MAX_SAFE_INTEGER, 1)
    const atMs = Math.max(nowMs, (previous?.atMs ?? 0) + 1)
    db.insert(entriesTable)
      .values({ ...entry, atMs })
      .run()

    db.delete(entriesTable)
      .where(lt(entriesTable.atMs, nowMs - AUDIT_RETENTION_MS))
      .run()

    return atMs
  }

  /** Adds the outcome of a write request to the entry that was recorded before it ran. */
  complete(entryId: number, status: number, details: AuditDetails): void {
    this.#tables
      .write()
      .update(entriesTable)
      .set({ status, details })
      .where(eq(entriesTable.atMs, entryId))
      .run()
  }

  /** Returns one page of the entries before this time, newest first. */
  entries(beforeMs: number): readonly AuditEntry[] {
    return this.#listBefore(beforeMs, AUDIT_PAGE_MAX)
  }

  #findRecentDuplicate(entry: NewEntry, nowMs: number): AuditEntry | undefined {
    const content = serializeContent(entry)
    const sinceMs = nowMs - AUDIT_DUPLICATE_WINDOW_MS

    return this.#listBefore(Number.MAX_SAFE_INTEGER, DUPLICATE_SEARCH_ROWS).find(
      (stored) => stored.atMs > sinceMs && serializeContent(stored) === content,
    )
  }

  #listBefore(beforeMs: number, limit: number): readonly AuditEntry[] {
    // There is no database until the first write.
    const db = this.#tables.read()
    if (db === undefined) {
      return []
    }

    return db
      .select()
      .from(entriesTable)
      .where(lt(entriesTable.atMs, beforeMs))
      .orderBy(desc(entriesTable.atMs))
      .limit(limit)
      .all()
  }
}
