// Runs the store compliance suite against the in-memory store.

import { MemoryShardStore, ShardTables } from './memory-store.ts'
import { shardStoreCompliance } from './store-compliance.ts'

shardStoreCompliance('memory', (test) => {
  const tables = new ShardTables()
  test({ store: new MemoryShardStore(tables), again: () => new MemoryShardStore(tables) })
})
