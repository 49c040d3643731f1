// A shard's migrations, and what applies them.

/// <reference path="../sql.d.ts" />
import { applyMigrations } from '../core/migrations.ts'
import shard from './migrations/0000_shard.sql'

export { hasTables } from '../core/migrations.ts'

export function migrate(storage: DurableObjectStorage): void {
  applyMigrations(storage, [shard])
}
