// The storage of a simulated Durable Object: a key-value store, and a real SQLite database in
// memory.

import { DatabaseSync, type SQLInputValue, type StatementSync } from 'node:sqlite'

/** Like `structuredClone`, which is several times slower for the plain data that objects use. */
export function copyValue(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) {
    return value
  }

  if (value instanceof Uint8Array) {
    return value.slice()
  }

  if (Array.isArray(value)) {
    return value.map(copyValue)
  }

  if (value.constructor !== Object) {
    return structuredClone(value)
  }

  const copy: Record<string, unknown> = { ...value }
  for (const key in copy) {
    copy[key] = copyValue(copy[key])
  }

  return copy
}

/** The size of a number, and what we charge for any other value that has no length. */
const SCALAR_BYTES = 8

/**
 * Estimates the stored size of a value. V8's `serialize` would be exact, but not reproducible: the
 * size of a number depends on the values that its field has had earlier in the process.
 */
function measureValue(value: unknown): number {
  if (typeof value === 'string') {
    return value.length
  }

  if (ArrayBuffer.isView(value) || value instanceof ArrayBuffer) {
    return value.byteLength
  }

  if (typeof value !== 'object' || value === null) {
    return SCALAR_BYTES
  }

  const parts = Symbol.iterator in value ? [...(value as Iterable<unknown>)] : Object.entries(value)
  return parts.reduce((sum: number, part) => sum + measureValue(part), 0)
}

interface Listing {
  readonly prefix?: string
  readonly start?: string
  readonly startAfter?: string
  readonly end?: string
  readonly reverse?: boolean
  readonly limit?: number
}

const cursor = <Row>(rows: Row[]) => Object.assign(rows.values(), { one: () => rows[0] })

export class ObjectStorage {
  /** Rows and keys that were inserted, changed or deleted. Cloudflare also bills index rows. */
  rowsWritten = 0
  #values = new Map<string, unknown>()
  #database: DatabaseSync | undefined
  readonly #statements = new Map<string, StatementSync>()
  readonly #beforeWrite: () => void

  constructor(beforeWrite = () => {}) {
    this.#beforeWrite = beforeWrite
  }

  readonly kv = {
    get: (key: string) => copyValue(this.#values.get(key)),
    put: (key: string, value: unknown) => {
      this.#beforeWrite()
      this.rowsWritten++
      this.#values.set(key, copyValue(value))
    },
    delete: (key: string) => {
      this.#beforeWrite()
      this.rowsWritten += Number(this.#values.has(key))
      return this.#values.delete(key)
    },
    list: ({ prefix = '', start = '', startAfter = '', end = '\uffff', ...page }: Listing = {}) => {
      const keys = [...this.#values.keys()]
        .filter((key) => key.startsWith(prefix) && key >= start && key > startAfter && key < end)
        .sort()
      const ordered = page.reverse ? keys.reverse() : keys

      return ordered.slice(0, page.limit).map((key) => [key, this.kv.get(key)])
    },
  }

  readonly sql = {
    exec: (query: string, ...values: unknown[]) => {
      if (/^\s*(insert|update|delete|create)/i.test(query)) {
        this.#beforeWrite()
      }

      const changesBefore = this.#totalChanges()
      const rows = this.#query(query, values)
      const rowsWritten = this.#totalChanges() - changesBefore
      this.rowsWritten += rowsWritten

      const names = this.#prepare(query)
        .columns()
        .map(({ name }) => name)
      const named = rows.map((row) => Object.fromEntries(names.map((name, at) => [name, row[at]])))

      return Object.assign(cursor(named), { raw: () => cursor(rows), rowsWritten })
    },
  }

  /** The size of the stored keys and values, without SQLite's own overhead. */
  get bytes(): number {
    let bytes = 0
    for (const [key, value] of this.#values) {
      bytes += key.length + measureValue(value)
    }

    for (const [table] of this.#query("SELECT name FROM sqlite_schema WHERE type = 'table'")) {
      for (const value of this.#query(`SELECT * FROM "${table}"`).flat()) {
        bytes += value instanceof ArrayBuffer ? value.byteLength : `${value ?? ''}`.length
      }
    }

    return bytes
  }

  transactionSync<Result>(work: () => Result): Result {
    const valuesBefore = new Map(this.#values)
    this.#query('SAVEPOINT work')

    try {
      return work()
    } catch (error) {
      this.#query('ROLLBACK TO work')
      this.#values = valuesBefore
      throw error
    } finally {
      this.#query('RELEASE work')
    }
  }

  deleteAll(): void {
    this.#values.clear()
    this.#statements.clear()
    this.#database?.close()
    this.#database = undefined
  }

  #totalChanges(): number {
    return Number(this.#query('SELECT total_changes()')[0]?.[0])
  }

  /** Blobs are `ArrayBuffer`s in workerd, and `Uint8Array`s in Node. */
  #query(query: string, values: readonly unknown[] = []): unknown[][] {
    const bound = values.map((value) =>
      value instanceof ArrayBuffer ? new Uint8Array(value) : (value ?? null),
    )
    const rows = this.#prepare(query).all(...(bound as SQLInputValue[])) as unknown as unknown[][]

    return rows.map((row) =>
      row.map((value) => (value instanceof Uint8Array ? value.buffer : value)),
    )
  }

  #prepare(query: string): StatementSync {
    this.#database ??= new DatabaseSync(':memory:')

    let statement = this.#statements.get(query)
    if (statement === undefined) {
      statement = this.#database.prepare(query)
      statement.setReturnArrays(true)
      this.#statements.set(query, statement)
    }

    return statement
  }
}
