// Durable Objects and services store their data in drizzle tables, which are created on the first
// write.
//
// Declare the tables in a `schema.ts` and run `npm run migrations`, which writes the `migrations/`
// folder beside it. One object can hold several schemas. Cloudflare bills the rows that
// `CREATE TABLE` writes, and retains an object forever once it has stored anything, so an object
// that is only read must not create its tables. We do not use Drizzle's own migrator, because it is
// asynchronous and would let other events run between two statements.

import { getTableColumns, type Placeholder, type SQL, sql } from 'drizzle-orm'
import { drizzle } from 'drizzle-orm/durable-sqlite'
import { customType, type SQLiteColumn, type SQLiteTable } from 'drizzle-orm/sqlite-core'
import { newerDataError } from '../../protocol/core/edge/newer-data.ts'
import { deleteEverything, markStored } from './storage-events.ts'

export type Database = ReturnType<typeof drizzle>

/** What `migrations/index.ts` exports. Never change a published migration: add a new one. */
export interface Migrations {
  readonly name: string
  readonly steps: readonly string[]
}

const BREAKPOINT = '--> statement-breakpoint'

/** A column type for `Uint8Array` values. Drizzle's own blob type returns Node's `Buffer`. */
export const bytes = customType<{ data: Uint8Array; driverData: ArrayBuffer }>({
  dataType: () => 'blob',
  fromDriver: (value) => new Uint8Array(value),
})

/**
 * The tables of one schema in one object. This class does not cache whether the tables exist, so it
 * stays correct after `deleteAll()` or a rolled back transaction.
 *
 * @example
 * const tables = new Tables(ctx.storage, migrations)
 * const all = tables.read()?.select().from(notes).all() ?? []
 * tables.write().insert(notes).values({ text: 'hello' }).run()
 */
export class Tables {
  readonly #storage: DurableObjectStorage
  readonly #steps: readonly string[]
  /**
   * The key-value entry that holds the number of applied migrations. It costs one written row,
   * whereas a table of migrations would cost three.
   */
  readonly #versionKey: string
  #database: Database | undefined

  /** Throws if a newer release has migrated the tables, before their owner can change anything. */
  constructor(storage: DurableObjectStorage, { name, steps }: Migrations) {
    this.#storage = storage
    this.#steps = steps
    this.#versionKey = `schema:${name}`

    const appliedCount = storage.kv.get<number>(this.#versionKey) ?? 0
    if (appliedCount > steps.length) {
      throw newerDataError(`${appliedCount} migrations of ${name}`)
    }
  }

  /**
   * Returns the database, or undefined if nothing was ever written. It does not create the tables.
   */
  read(): Database | undefined {
    const appliedCount = this.#storage.kv.get<number>(this.#versionKey)
    return appliedCount === undefined ? undefined : this.#migrate(appliedCount)
  }

  /**
   * Returns the database, after creating the tables if necessary. This call also registers the
   * object for backups.
   */
  write(): Database {
    markStored(this.#storage)
    return this.read() ?? this.#migrate(0)
  }

  /** Applies the missing migrations in order. If one fails, all of them are rolled back. */
  #migrate(appliedCount: number): Database {
    const storage = this.#storage
    if (appliedCount < this.#steps.length) {
      storage.transactionSync(() => {
        for (const step of this.#steps.slice(appliedCount)) {
          for (const statement of step.split(BREAKPOINT)) {
            storage.sql.exec(statement)
          }
        }

        storage.kv.put(this.#versionKey, this.#steps.length)
      })
    }

    this.#database ??= drizzle(storage, { casing: 'snake_case' })
    return this.#database
  }
}

/**
 * Tables whose frequent statements are prepared once per object, because preparing a statement
 * takes four times as long as running it. Rare statements can run directly on `db`. Use this
 * class's `transaction` and `deleteAll` methods, so that it can track whether the tables exist.
 */
export class PreparedTables<Statements> {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  readonly #prepare: (db: Database) => Statements
  #statements: (Statements & { readonly db: Database }) | undefined

  constructor(
    storage: DurableObjectStorage,
    migrations: Migrations,
    prepare: (db: Database) => Statements,
  ) {
    this.#storage = storage
    this.#tables = new Tables(storage, migrations)
    this.#prepare = prepare

    // If the tables exist, prepare the statements now, so that `read` can return them.
    if (this.#tables.read() !== undefined) {
      this.write()
    }
  }

  /**
   * Returns the statements, or undefined if nothing was ever written. It does not create the
   * tables.
   */
  read() {
    return this.#statements
  }

  /** Returns the statements, after creating the tables if necessary. */
  write() {
    if (this.#statements === undefined) {
      const db = this.#tables.write()
      this.#statements = { ...this.#prepare(db), db }
    }

    return this.#statements
  }

  transaction<Result>(work: () => Result): Result {
    const before = this.#statements
    try {
      return this.#storage.transactionSync(work)
    } catch (error) {
      // The rollback also drops any tables that the transaction created.
      this.#statements = before
      throw error
    }
  }

  async deleteAll(): Promise<void> {
    await deleteEverything(this.#storage)
    this.#statements = undefined
  }
}

/**
 * Returns a placeholder for each of these columns. Each placeholder has the same name as its
 * column.
 */
export function placeholders<Name extends string>(
  ...names: readonly Name[]
): Record<Name, Placeholder> {
  return Object.fromEntries(names.map((name) => [name, sql.placeholder(name)])) as never
}

/**
 * Prepares a statement that inserts a row, or overwrites all columns except the key if the row
 * exists.
 */
export function upsert(db: Database, table: SQLiteTable, ...key: SQLiteColumn[]) {
  const columns = getTableColumns(table)
  const toSnakeCase = (name: string) =>
    name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)

  // `excluded` is SQLite's name for the row that could not be inserted.
  const set: Record<string, SQL> = {}
  for (const [field, column] of Object.entries(columns)) {
    if (!key.includes(column)) {
      set[field] = sql.raw(`excluded.${toSnakeCase(column.name)}`)
    }
  }

  const values = placeholders(...Object.keys(columns))

  return db.insert(table).values(values).onConflictDoUpdate({ target: key, set }).prepare()
}
