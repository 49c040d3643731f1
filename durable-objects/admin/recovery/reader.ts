// Reads the storage of any object for a backup: its schema, the rows of all tables, and its
// key-value entries. index.ts calls `readPage` for one page at a time, and each page ends with a
// cursor that says where the next one starts. writer.ts restores these pages.

import { PAGE_BATCH_ROWS, PAGE_TARGET_CHARACTERS } from '../../../protocol/admin/recovery/pages.ts'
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

export const quoted = (name: string) => `"${name.replaceAll('"', '""')}"`

const readSchema = ({ sql }: DurableObjectStorage) =>
  sql.exec<{ type: string; name: string; sql: string }>(SCHEMA_QUERY).toArray()

export const listTables = (storage: DurableObjectStorage) =>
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
