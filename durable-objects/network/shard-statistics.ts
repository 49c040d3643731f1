// The shards of the DHT that a registry knows. The disk has only their names. Their reports are in
// memory. After a restart the registry asks the shards when their data is needed.

import type { ShardSummary } from '../../protocol/dht/shard/monitor.ts'
import { shardObjectName } from '../../protocol/dht/shard-name.ts'
import { REGISTRY_SHARDS_ANSWER_MS, REGISTRY_SHARDS_ASKED_MAX } from '../../protocol/network/limits.ts'
import { ShardAggregate } from '../../protocol/network/shard-aggregate.ts'
import { type DhtView, shardOfText } from '../../protocol/network/shard-statistics.ts'
import { withTimeout } from '../core/timeout.ts'
import type { DhtShard } from '../dht/index.ts'

const TABLE = 'CREATE TABLE IF NOT EXISTS shards (name TEXT PRIMARY KEY NOT NULL) WITHOUT ROWID'
const HAS_TABLE = "SELECT 1 FROM sqlite_master WHERE name = 'shards'"
const READ_ALL = 'SELECT name FROM shards'
const WRITE = 'INSERT OR IGNORE INTO shards (name) VALUES (?)'

export class ShardStatistics {
  readonly #sql: SqlStorage
  readonly #shards: DurableObjectNamespace<DhtShard>
  readonly #network: string
  readonly #everyMs: number
  #gathered: ShardAggregate | undefined

  constructor(sql: SqlStorage, shards: DurableObjectNamespace<DhtShard>, network: string, everyMs: number) {
    this.#sql = sql
    this.#shards = shards
    this.#network = network
    this.#everyMs = everyMs
  }

  add(summary: ShardSummary, nowMs: number): void {
    const isNew = this.#known.hear(summary, nowMs)
    if (isNew === undefined) return
    this.#sql.exec(TABLE)
    this.#sql.exec(WRITE, isNew)
  }

  async view(nowMs: number): Promise<DhtView> {
    const unknown = this.#known.unknown().slice(0, REGISTRY_SHARDS_ASKED_MAX)
    if (unknown.length > 0) await this.#ask(unknown)
    return this.#known.view(nowMs)
  }

  async #ask(shards: readonly string[]): Promise<void> {
    const asked = shards.map(async (shard) => {
      const { region, prefix } = shardOfText(shard)
      const name = shardObjectName(this.#network, prefix, region)
      this.#known.learn(shard, await this.#shards.getByName(name).gauges())
    })
    // A shard that answers late is included next time.
    await withTimeout(Promise.allSettled(asked), REGISTRY_SHARDS_ANSWER_MS)
  }

  get #known(): ShardAggregate {
    this.#gathered ??= new ShardAggregate(this.#everyMs, this.#kept())
    return this.#gathered
  }

  #kept(): readonly string[] {
    if (this.#sql.exec(HAS_TABLE).toArray().length === 0) return []
    return [...this.#sql.exec<{ name: string }>(READ_ALL)].map(({ name }) => name)
  }
}
