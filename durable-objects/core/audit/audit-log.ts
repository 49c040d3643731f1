// The Bookkeeper service that stores the audit log of the deployment. It is excluded from backups, so that a restore cannot overwrite it.

import { and, desc, eq, gt, lt, max, sql } from 'drizzle-orm'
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

export class AuditLog implements AuditService {
  readonly #tables: Tables

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  record(entry: Parameters<AuditService['record']>[0], isRead: boolean): number {
    const db = this.#tables.write()
    const nowMs = Date.now()
    const isSame = and(eq(entries.action, entry.action), sql`${entries.address} IS ${entry.address}`)
    const recent = db
      .select()
      .from(entries)
      .where(and(gt(entries.atMs, nowMs - AUDIT_READS_EVERY_MS), isSame))
    const earlier = isRead ? recent.limit(1).get() : undefined
    if (earlier !== undefined) return earlier.atMs
    const lastMs =
      db
        .select({ atMs: max(entries.atMs) })
        .from(entries)
        .get()?.atMs ?? 0
    const atMs = Math.max(nowMs, lastMs + 1)
    db.insert(entries)
      .values({ ...entry, atMs })
      .run()
    db.delete(entries)
      .where(lt(entries.atMs, nowMs - AUDIT_RETENTION_MS))
      .run()
    return atMs
  }

  complete(atMs: number, status: number, details: AuditDetails): void {
    this.#tables.write().update(entries).set({ status, details }).where(eq(entries.atMs, atMs)).run()
  }

  entries(beforeMs: number): readonly AuditEntry[] {
    const older = this.#tables.read()?.select().from(entries).where(lt(entries.atMs, beforeMs))
    return older?.orderBy(desc(entries.atMs)).limit(AUDIT_PAGE_MAX).all() ?? []
  }
}
