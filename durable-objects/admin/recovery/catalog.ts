// The service that lists all objects with stored data, because Cloudflare offers a Worker no way to
// enumerate them. One catalog is enough for the whole deployment, because an object calls it only
// on its first write and when it is deleted.
//
// This file has both sides: `CatalogEntry` runs in each object that stores data, and
// `BackupCatalog` is the service.

import { and, gte, lt, sql } from 'drizzle-orm'
import {
  CATALOG_PAGE_MAX,
  type CatalogService,
  type StoredObject,
  TIME_TRAVEL_MS,
} from '../../../protocol/admin/recovery/pages.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { type ServiceEnv, serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { retryOnce } from '../../core/object-calls.ts'
import { listenToStorage, type StorageListener } from '../../core/storage-events.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { hasData, OWN_PREFIX } from './reader.ts'
import { objects } from './schema.ts'

/** Set in an object's own storage once the catalog knows of the object. */
const LISTED_KEY = `${OWN_PREFIX}listed`

/**
 * Registers an object in the catalog on its first write, and marks the entry as deleted when the
 * object's data is erased. If the catalog is unreachable, the object retries the registration on
 * its next write or restart.
 */
export class CatalogEntry implements StorageListener {
  readonly #calls = new SerialQueue()
  readonly #ctx: DurableObjectState
  readonly #callCatalog: (isDeleted: boolean) => Promise<void>
  #state: 'unlisted' | 'registering' | 'listed'
  /**
   * Counts how often the object's data was erased. A registration compares the count before and
   * after its call, to notice that the data was erased in between.
   */
  #deletions = 0

  constructor(ctx: DurableObjectState, env: ServiceEnv, object: StoredObject) {
    this.#ctx = ctx
    this.#callCatalog = (isDeleted) =>
      retryOnce(() => serviceClient<CatalogService>(env, 'catalog').note(object, isDeleted))

    const { storage } = ctx
    this.#state = storage.kv.get(LISTED_KEY) === undefined ? 'unlisted' : 'listed'

    if (this.#state === 'unlisted' && hasData(storage)) {
      this.#register()
    }

    listenToStorage(storage, this)
  }

  /**
   * Registers a restored object again, because the catalog may have it marked as deleted. Resolves
   * to false if that fails.
   */
  async renew(): Promise<boolean> {
    if (!hasData(this.#ctx.storage)) {
      return true
    }

    if (this.#state !== 'registering') {
      this.#register()
    }

    await this.settled
    return this.#state === 'listed'
  }

  /** Resolves when the catalog has answered all calls so far. */
  get settled(): Promise<void> {
    return this.#calls.settled()
  }

  /** Called when the object writes to its storage. */
  stored(): void {
    if (this.#state === 'unlisted') {
      this.#register()
    }
  }

  #register(): void {
    this.#state = 'registering'

    const deletions = this.#deletions
    this.#notify({ isDeleted: false }, (succeeded) => {
      // The data was erased while we waited, so this registration is out of date.
      if (deletions !== this.#deletions) {
        return
      }

      this.#state = succeeded ? 'listed' : 'unlisted'

      if (succeeded) {
        this.#ctx.storage.kv.put(LISTED_KEY, true)
      }
    })
  }

  /** Called when the object's data is erased. */
  deleted(): void {
    this.#deletions++

    if (this.#state !== 'unlisted') {
      this.#notify({ isDeleted: true }, () => {})
    }

    this.#state = 'unlisted'
  }

  /** Calls are queued so that the catalog receives them in order. */
  #notify({ isDeleted }: { isDeleted: boolean }, done: (succeeded: boolean) => void): void {
    const call = this.#calls.run(async () => {
      try {
        await this.#callCatalog(isDeleted)
        done(true)
      } catch {
        done(false)
      }
    })

    this.#ctx.waitUntil(call)
  }
}

/** This character sorts after all others, so it serves as an upper bound for object names. */
const LAST_CHARACTER = '\u{10ffff}'

export class BackupCatalog implements CatalogService {
  readonly #tables: Tables

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  /** Records that an object has data, or that its data was deleted just now. */
  note(object: StoredObject, isDeleted: boolean): void {
    const set = { deletedAtMs: isDeleted ? Date.now() : null }
    const insert = this.#tables
      .write()
      .insert(objects)
      .values({ ...object, ...set })
    insert.onConflictDoUpdate({ target: [objects.name, objects.binding], set }).run()
  }

  /**
   * Returns the next page of objects, ordered by name and binding. An object's name begins with its
   * network.
   */
  list(network: string | undefined, after: StoredObject | undefined): StoredObject[] {
    const db = this.#tables.read()
    if (db === undefined) {
      return []
    }

    const { name, binding, deletedAtMs } = objects

    // '0' directly follows '/' in ASCII, so this range covers every name with the prefix.
    const first = network === undefined ? '' : `${network}/`
    const end = network === undefined ? LAST_CHARACTER : `${network}0`

    // The first page of a listing also removes objects that can no longer be restored.
    if (after === undefined) {
      const isTooOld = lt(deletedAtMs, Date.now() - TIME_TRAVEL_MS)
      db.delete(objects)
        .where(and(gte(name, first), lt(name, end), isTooOld))
        .run()
    }

    // The page starts after the given object, or at the beginning of the range.
    const isNext = sql`(${name}, ${binding}) > (${after?.name ?? first}, ${after?.binding ?? ''})`
    const next = db
      .select({ name, binding })
      .from(objects)
      .where(and(isNext, lt(name, end)))

    return next.orderBy(name, binding).limit(CATALOG_PAGE_MAX).all()
  }
}
