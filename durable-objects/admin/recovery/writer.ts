// Restores a backup into an object. The backup arrives in numbered pieces of JSON, called *pages*.
// They are staged in a temporary table, and the last page replaces all data in one transaction, so
// an interrupted restore changes nothing.

import {
  type PageContent,
  type PageWrite,
  STAGED_ROW_BYTES,
} from '../../../protocol/admin/recovery/pages.ts'
import { RESTORE_KEY } from '../../core/storage-events.ts'
import { hasData, listTables, quoted, RECOVERY_PREFIX } from './reader.ts'
import { fromJsonSafe } from './values.ts'

const STAGING_TABLE = `${RECOVERY_PREFIX}pages`
const CREATE_STAGING_TABLE = `CREATE TABLE IF NOT EXISTS ${STAGING_TABLE} (restore TEXT NOT NULL, page INTEGER NOT NULL, part BLOB NOT NULL)`

/**
 * SQLite's errors have no class, but their message includes a result code. These codes mean that a
 * statement or a value is wrong, unlike those for a full or damaged disk (sqlite.org/rescode.html).
 */
const INVALID_SQL = /\bSQLITE_(?:ERROR|CONSTRAINT|MISMATCH|RANGE|TOOBIG|AUTH)/

export type WriteResult =
  /** The page is held back until the last one arrives. */
  | { readonly outcome: 'staged' }
  /** The object has data that must not be replaced. */
  | { readonly outcome: 'skipped' }
  /** The data has been replaced. The caller must set this alarm, or clear the alarm if null. */
  | { readonly outcome: 'restored'; readonly alarmAtMs: number | null }

/**
 * Stages or applies one page. If the page is invalid or out of order, this throws and changes
 * nothing.
 */
export function writePage(storage: DurableObjectStorage, write: PageWrite): WriteResult {
  const { sql } = storage

  return storage.transactionSync((): WriteResult => {
    if (!write.mayReplace && hasData(storage)) {
      discardStagedPages(sql)
      return { outcome: 'skipped' }
    }

    if (write.number === 0) {
      // An earlier restore may have been interrupted.
      discardStagedPages(sql)
    } else if (write.number > 0) {
      continueRestore(sql, write)
    }

    if (write.isLast) {
      return applyPages(storage, write)
    }

    stagePage(sql, write)
    return { outcome: 'staged' }
  })
}

function discardStagedPages(sql: SqlStorage): void {
  sql.exec(`DROP TABLE IF EXISTS ${STAGING_TABLE}`)
}

/**
 * Checks that the previous page is staged, and discards any earlier copy of the current page. Such
 * a copy exists if our response was lost and the client resent the page.
 */
function continueRestore(sql: SqlStorage, { operationId, number: pageNumber }: PageWrite): void {
  sql.exec(CREATE_STAGING_TABLE)

  const previousPage = sql.exec(
    `SELECT 1 FROM ${STAGING_TABLE} WHERE restore = ? AND page = ?`,
    operationId,
    pageNumber - 1,
  )

  if (previousPage.toArray().length === 0) {
    throw new RangeError(`page ${pageNumber - 1} is missing; is another restore running?`)
  }

  sql.exec(`DELETE FROM ${STAGING_TABLE} WHERE page >= ?`, pageNumber)
}

/** Stores a page in parts, because it may be larger than a row can be. */
function stagePage(sql: SqlStorage, { operationId, number: pageNumber, bytes }: PageWrite): void {
  sql.exec(CREATE_STAGING_TABLE)

  for (let offset = 0; offset < bytes.length; offset += STAGED_ROW_BYTES) {
    const part = bytes.slice(offset, offset + STAGED_ROW_BYTES)
    sql.exec(`INSERT INTO ${STAGING_TABLE} VALUES (?, ?, ?)`, operationId, pageNumber, part.buffer)
  }
}

/** Replaces the object's data with the staged pages, followed by the last page. */
function applyPages(storage: DurableObjectStorage, lastPage: PageWrite): WriteResult {
  const { sql } = storage
  deleteAllData(storage)

  let alarmAtMs: number | null | undefined
  for (let page = 0; page <= lastPage.number; page++) {
    const text =
      page < lastPage.number ? readStagedPage(sql, page) : new TextDecoder().decode(lastPage.bytes)
    const content: PageContent = JSON.parse(text)
    if (page === 0 && content.schema === undefined) {
      throw new RangeError('the first page has no schema')
    }

    alarmAtMs ??= content.alarmAtMs
    insertPage(storage, content)
  }

  discardStagedPages(sql)
  storage.kv.put(RESTORE_KEY, lastPage.operationId)

  return {
    outcome: 'restored',
    alarmAtMs: typeof alarmAtMs === 'number' && alarmAtMs > 0 ? alarmAtMs : null,
  }
}

function readStagedPage(sql: SqlStorage, page: number): string {
  const decoder = new TextDecoder()
  const parts = sql.exec<{ part: ArrayBuffer }>(
    `SELECT part FROM ${STAGING_TABLE} WHERE page = ? ORDER BY rowid`,
    page,
  )

  return [...parts].map(({ part }) => decoder.decode(part, { stream: true })).join('')
}

function deleteAllData(storage: DurableObjectStorage): void {
  for (const table of listTables(storage)) {
    storage.sql.exec(`DROP TABLE ${quoted(table)}`)
  }

  for (const key of Array.from(storage.kv.list(), ([key]) => key)) {
    if (!key.startsWith(RECOVERY_PREFIX)) {
      storage.kv.delete(key)
    }
  }
}

/** Throws a RangeError if SQLite rejects the page's content. */
function insertPage(storage: DurableObjectStorage, content: PageContent): void {
  try {
    insertContent(storage, content)
  } catch (cause) {
    const { message } = cause as Error
    throw INVALID_SQL.test(message) ? new RangeError(message, { cause }) : cause
  }
}

function insertContent(
  { sql, kv }: DurableObjectStorage,
  { schema = [], rows, entries }: PageContent,
): void {
  for (const statement of schema) {
    sql.exec(statement)
  }

  for (const [table, ...values] of rows) {
    const placeholders = values.map(() => '?').join()
    sql.exec(`INSERT INTO ${quoted(table)} VALUES (${placeholders})`, ...values.map(fromJsonSafe))
  }

  for (const [key, value] of entries) {
    kv.put(key, fromJsonSafe(value))
  }
}
