// Creates and updates the tables of an object. Unlike drizzle's migrator it is synchronous, because
// other events must not run in between. An object without writes has no tables.

const BREAKPOINT = '--> statement-breakpoint'

/** Returns true if the object has tables. Writes nothing. */
export function hasTables({ sql }: DurableObjectStorage): boolean {
  return sql.exec("SELECT 1 FROM sqlite_master WHERE name = 'migrations'").toArray().length > 0
}

/** Applies the missing migrations in order, or none if one fails. Never change a published migration: add a new one. */
export function applyMigrations(storage: DurableObjectStorage, migrations: readonly string[]): void {
  storage.transactionSync(() => {
    const { sql } = storage
    if (!hasTables(storage)) sql.exec('CREATE TABLE migrations (number integer PRIMARY KEY NOT NULL)')
    const { done } = sql.exec<{ done: number }>('SELECT count(*) AS done FROM migrations').one()
    for (const [number, text] of migrations.entries()) {
      if (number < done) continue
      for (const statement of text.split(BREAKPOINT)) sql.exec(statement)
      sql.exec('INSERT INTO migrations (number) VALUES (?)', number)
    }
  })
}
