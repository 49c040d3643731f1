// The service that tells a backup which Durable Objects have stored data, because Cloudflare offers
// a Worker no way to enumerate them. An object is identified by its name and the *binding* of its
// class. A deleted object stays listed for as long as Cloudflare can restore it.
//
// One catalog is enough for the whole deployment, because an object calls it (catalog-entry.ts)
// only on its first write and when it is deleted.

import { and, gte, isNotNull, lt, sql } from 'drizzle-orm'
import {
  CATALOG_LIST_MAX,
  type CatalogService,
  REWIND_WINDOW_MS,
  type StoredObject,
} from '../../../protocol/admin/recovery/catalog.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { objects } from './schema.ts'

/** This character sorts after all others, so it serves as an upper bound for object names. */
const LAST_CHARACTER = '\u{10ffff}'

export class BackupCatalog implements CatalogService {
  readonly #tables: Tables

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  /** Records that an object has data, or that its data was deleted just now. */
  recordObject(object: StoredObject, change: 'stored' | 'deleted'): void {
    const deletion = { deletedAtMs: change === 'deleted' ? Date.now() : null }
    const insert = this.#tables
      .write()
      .insert(objects)
      .values({ ...object, ...deletion })
    insert.onConflictDoUpdate({ target: [objects.name, objects.binding], set: deletion }).run()
  }

  /**
   * Returns the next page of objects, ordered by name and binding. An object's name begins with its
   * network. Asking for the first page also removes the objects that can no longer be restored.
   */
  list(network: string | undefined, after: StoredObject | undefined): StoredObject[] {
    const db = this.#tables.read()
    if (db === undefined) {
      return [] // No object has been recorded yet.
    }

    const { name, binding } = objects

    // '0' directly follows '/' in ASCII, so this range covers every name with the prefix.
    const rangeStart = network === undefined ? '' : `${network}/`
    const rangeEnd = network === undefined ? LAST_CHARACTER : `${network}0`

    if (after === undefined) {
      this.#pruneExpired(rangeStart, rangeEnd)
    }

    // The page starts after the given object, or at the beginning of the range.
    const isNext = sql`(${name}, ${binding}) > (${after?.name ?? rangeStart}, ${after?.binding ?? ''})`
    const page = db
      .select({ name, binding })
      .from(objects)
      .where(and(isNext, lt(name, rangeEnd)))

    return page.orderBy(name, binding).limit(CATALOG_LIST_MAX).all()
  }

  #pruneExpired(rangeStart: string, rangeEnd: string): void {
    const { name, deletedAtMs } = objects
    const isInRange = and(gte(name, rangeStart), lt(name, rangeEnd))
    const isExpired = and(isNotNull(deletedAtMs), lt(deletedAtMs, Date.now() - REWIND_WINDOW_MS))

    this.#tables.write().delete(objects).where(and(isInRange, isExpired)).run()
  }
}
