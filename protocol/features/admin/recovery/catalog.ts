// Says which Durable Objects a backup covers.

import { DAY_MS } from '../../../core/base/units.ts'
import { parseServiceObjectName } from '../../../core/edge/service-object.ts'

/**
 * The stores that are included in backups. Durable Object classes are listed by binding, and
 * services by name. A test fails if a store is neither listed here nor
 * left out on purpose. The audit log must never be listed, because a restore could then erase it.
 */
export const BACKED_UP_STORES: readonly string[] = [
  'AGREEMENT_LOGS',
  'BACKENDS',
  'DOCUMENT_LOGS',
  'MAILBOXES',
  'SHARDS',
  'attachment',
  'attachment-index',
  'blacklist',
  'users',
]

/** The maximum number of objects in one page of the catalog. */
export const CATALOG_LIST_MAX = 1_000
/**
 * Cloudflare can restore an object to any point within this period, so the catalog remembers
 * deleted objects for that long.
 */
export const REWIND_WINDOW_MS = 30 * DAY_MS

/** Cloudflare's limit on the length of an object name. */
export const OBJECT_NAME_LENGTH_MAX = 1_024

/**
 * A drill rehearses a restore in a throwaway network. Only objects in such a network can be erased.
 * This matches their names, which begin with the network's.
 */
export const DRILL_OBJECT_NAME = /^drill-[\da-f]{32}\//

export interface StoredObject {
  /** The binding of the object's class in wrangler.toml. */
  readonly binding: string
  readonly name: string
}

/** Returns the name of an object's store, as used in `BACKED_UP_STORES` and by `restore --only`. */
export function storeName({ binding, name }: StoredObject): string {
  return binding === 'SERVICE_OBJECTS' ? parseServiceObjectName(name).service : binding
}

/** The service that lists all objects that have stored data. */
export interface CatalogService {
  /** Records that an object has data, or that its data was deleted. */
  recordObject(object: StoredObject, change: 'stored' | 'deleted'): void
  /**
   * Returns the next page of objects in one network, or in all networks. An empty page marks the
   * end.
   */
  list(network: string | undefined, after: StoredObject | undefined): StoredObject[]
}
