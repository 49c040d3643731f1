// Reads the storage of any object as the pages of a backup, and restores it from them. The pages
// hold its schema, the rows of all tables, and its key-value entries. Each page ends with a cursor
// that says where the next one starts.

import {
  PAGE_BATCH_ROWS,
  PAGE_TARGET_CHARACTERS,
  type PageContent,
  type PageWrite,
  STAGED_ROW_BYTES,
} from '../../../../protocol/features/admin/recovery/pages.ts'
import { isBlank, RESTORE_KEY } from '../../../core/storage-events.ts'
import { fromJsonSafe, toJsonSafe } from './values.ts'

/** The prefix of this feature's own keys and tables, which are excluded from backups. */
export const RECOVERY_PREFIX = '_recovery_'
/** The pseudo table name that stands for key-value storage in a cursor. */
const KEY_VALUE_TABLE = ''

/** Selects the object's own tables, and then their indexes. The platform's tables are left out. */
const SCHEMA_QUERY = `SELECT type, name, sql FROM sqlite_master WHERE sql IS NOT NULL
  AND tbl_name NOT GLOB 'sqlite_*' AND tbl_name NOT GLOB '_cf_*' AND tbl_name NOT GLOB '__miniflare*' AND tbl_name NOT GLOB '${RECOVERY_PREFIX}*'
  ORDER BY type != 'table', name`

/** A table, and the key of the last row that was read from it. */
type Cursor = readonly [table: string, key: readonly unknown[]]

const quoted = (name: string) => `"${name.replaceAll('"', '""')}"`

const readSchema = ({ sql }: DurableObjectStorage) =>
  sql.exec<{ type: string; name: string; sql: string }>(SCHEMA_QUERY).toArray()

const listTables = (storage: DurableObjectStorage) =>
  readSchema(storage).flatMap(({ type, name }) => (type === 'table' ? [name] : []))

export function hasData(storage: DurableObjectStorage): boolean {
  return !itemsAfter(storage, undefined).next().done
}

/** Returns a `Page` as JSON. The caller supplies a `version` that changes with every write. */
export function readPage(
  storage: DurableObjectStorage,
  cursor: string | undefined,
  alarmAtMs: number | null,
  version: string,
): string {
  const after = cursor === undefined ? undefined : (fromJsonSafe(JSON.parse(cursor)) as Cursor)
  const rows: unknown[] = []
  const entries: unknown[] = []
  let next: string | null = null
  let characters = 0

  for (const { table, key, record } of itemsAfter(storage, after)) {
    const safeRecord = toJsonSafe(record)
    const list = table === KEY_VALUE_TABLE ? entries : rows
    list.push(safeRecord)
    characters += JSON.stringify(safeRecord).length

    if (characters >= PAGE_TARGET_CHARACTERS) {
      next = JSON.stringify(toJsonSafe([table, key] satisfies Cursor))
      break
    }
  }

  // Only the first page has the schema and the alarm.
  const schema = readSchema(storage).map(({ sql }) => sql)
  const content = cursor === undefined ? { schema, alarmAtMs, rows, entries } : { rows, entries }

  return JSON.stringify({ content, next, version })
}

/** A row of a table, or an entry of the key-value storage. */
interface Item {
  readonly table: string
  readonly key: readonly unknown[]
  /** What a page holds: `[table, ...columns]` for a row, and `[key, value]` for an entry. */
  readonly record: readonly unknown[]
}

/**
 * Yields every row and entry after the cursor. It reads in small batches, because SQLite cannot
 * drop a table while a query still has unread rows.
 */
function* itemsAfter(storage: DurableObjectStorage, after: Cursor | undefined): Generator<Item> {
  const [lastTable, lastKey] = after ?? []

  for (const table of tablesFrom(storage, lastTable)) {
    const read = table === KEY_VALUE_TABLE ? entryReader(storage) : rowReader(storage, table)

    let batch = read(table === lastTable ? lastKey : undefined)
    while (batch.length > 0) {
      yield* batch
      batch = read(batch.at(-1)?.key)
    }
  }
}

/**
 * Returns the tables that remain to be read, followed by the key-value storage. They are in order
 * of their names, so we can continue even if `first` has been dropped since the previous page.
 */
function tablesFrom(storage: DurableObjectStorage, first: string | undefined): string[] {
  if (first === KEY_VALUE_TABLE) {
    return [KEY_VALUE_TABLE]
  }

  const remaining = listTables(storage).filter((table) => first === undefined || table >= first)
  return [...remaining, KEY_VALUE_TABLE]
}

/** Returns the next few items after the given key. An empty batch marks the end. */
type BatchReader = (afterKey: readonly unknown[] | undefined) => Item[]

function entryReader({ kv }: DurableObjectStorage): BatchReader {
  return (afterKey) => {
    const start = afterKey === undefined ? {} : { startAfter: String(afterKey[0]) }
    const entries = [...kv.list({ limit: PAGE_BATCH_ROWS, ...start })]

    // This feature has only two keys, so they cannot fill a batch and make it look like the end.
    return entries
      .filter(([name]) => !name.startsWith(RECOVERY_PREFIX))
      .map(([name, value]) => ({ table: KEY_VALUE_TABLE, key: [name], record: [name, value] }))
  }
}

/** Reads a table in the order of its primary key, or of its `rowid` if it has none. */
function rowReader({ sql }: DurableObjectStorage, table: string): BatchReader {
  const columns = sql
    .exec<{ name: string; pk: number }>(`PRAGMA table_info(${quoted(table)})`)
    .toArray()
  const primaryKey = columns.filter(({ pk }) => pk > 0).sort((a, b) => a.pk - b.pk)
  const keyColumns =
    primaryKey.length === 0 ? ['rowid'] : primaryKey.map(({ name }) => quoted(name))

  const keyList = keyColumns.join(',')
  const placeholders = keyColumns.map(() => '?').join(',')

  return (afterKey) => {
    const where = afterKey === undefined ? '' : `WHERE (${keyList}) > (${placeholders})`
    const query = `SELECT ${keyList}, * FROM ${quoted(table)} ${where} ORDER BY ${keyList} LIMIT ${PAGE_BATCH_ROWS}`

    // The query selects the key's columns in front of the row's own.
    return [...sql.exec(query, ...(afterKey ?? [])).raw()].map((row) => ({
      table,
      key: row.slice(0, keyColumns.length),
      record: [table, ...row.slice(keyColumns.length)],
    }))
  }
}

// ---- restoring ----------------------------------------------------------------------------------

// The pages are staged in a temporary table, and the last one replaces all data in one transaction,
// so an interrupted restore changes nothing.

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
    if (!write.mayReplace && hasData(storage) && !isBlank(storage)) {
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
