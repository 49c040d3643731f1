// The Bookkeeper service that lists the objects that store something, because a Worker cannot ask Cloudflare for them. One catalog
// serves the whole deployment, because an object calls it only at its first write and when it is deleted.

import { and, gte, lt, sql } from 'drizzle-orm'
import { CATALOG_PAGE_MAX, TIME_TRAVEL_MS } from '../../../protocol/admin/recovery/limits.ts'
import type { CatalogService, StoredObject } from '../../../protocol/admin/recovery/pages.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { objects } from './schema.ts'

/** Sorts after the first character of each name. */
const LAST_CHARACTER = '\u{10ffff}'

export class BackupCatalog implements CatalogService {
  readonly #tables: Tables

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  note(object: StoredObject, isDeleted: boolean): void {
    const set = { deletedAtMs: isDeleted ? Date.now() : null }
    const insert = this.#tables
      .write()
      .insert(objects)
      .values({ ...object, ...set })
    insert.onConflictDoUpdate({ target: [objects.name, objects.binding], set }).run()
  }

  list(network: string | undefined, after: StoredObject | undefined): StoredObject[] {
    const db = this.#tables.read()
    if (db === undefined) return []
    const { name, binding, deletedAtMs } = objects
    // '0' is the character after '/'.
    const [first, end] = network === undefined ? ['', LAST_CHARACTER] : [`${network}/`, `${network}0`]
    const isTooOld = lt(deletedAtMs, Date.now() - TIME_TRAVEL_MS)
    if (after === undefined)
      db.delete(objects)
        .where(and(gte(name, first), lt(name, end), isTooOld))
        .run()
    const isNext = sql`(${name}, ${binding}) > (${after?.name ?? first}, ${after?.binding ?? ''})`
    const next = db
      .select({ name, binding })
      .from(objects)
      .where(and(isNext, lt(name, end)))
    return next.orderBy(name, binding).limit(CATALOG_PAGE_MAX).all()
  }
}
