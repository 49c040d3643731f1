// A mailbox's migrations, and what applies them.

/// <reference path="../sql.d.ts" />
import { applyMigrations } from '../core/migrations.ts'
import mailbox from './migrations/0000_mailbox.sql'

export { hasTables } from '../core/migrations.ts'

export function migrate(storage: DurableObjectStorage): void {
  applyMigrations(storage, [mailbox])
}
