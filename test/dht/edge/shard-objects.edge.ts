// Calls the Durable Objects of shards directly, as the Worker does.

import { env } from 'cloudflare:workers'
import type { DhtShard } from '../../../durable-objects/dht/dht-shard.ts'
import type { Payer } from '../../../protocol/core/edge/allowance/payer.ts'
import { shardObjectName } from '../../../protocol/dht/key-space.ts'
import type { ShardAnswer, ShardRequest } from '../../../protocol/dht/types.ts'

const bindings = env as unknown as { readonly SHARDS: DurableObjectNamespace<DhtShard> }

export function shardObject(network: string, prefix: string): DurableObjectStub<DhtShard> {
  return bindings.SHARDS.getByName(shardObjectName(network, prefix))
}

export function askShard(
  network: string,
  prefix: string,
  ...requests: readonly ShardRequest[]
): Promise<readonly ShardAnswer[]> {
  const stub = shardObject(network, prefix) as unknown as {
    execute(requests: readonly ShardRequest[], payer: Payer): Promise<readonly ShardAnswer[]>
  }
  return stub.execute(requests, 'local')
}
