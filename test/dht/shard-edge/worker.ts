// An edge for tests that write to shards from another process. It has the real Durable Objects, and
// accepts records without a valid signature.

import { shardObjectName } from '../../../protocol/dht/key-space.ts'
import type { ShardAnswer, ShardRequest } from '../../../protocol/dht/types.ts'
import type { ShardNamespace } from '../../../workers/dht/shard-client.ts'
import { keyOf, peerOf, signedOf, valueRecord } from '../records/sample-records.ts'
import type { Order, Orders, Outcome } from './commands.ts'

export {
  DhtShard,
  RelayMailbox,
  ServiceObject,
  SignalingRoom,
} from '../../../workers/index.ts'

const TTL_SECONDS = 86_400

export default {
  async fetch(request: Request, env: { readonly SHARDS: ShardNamespace }): Promise<Response> {
    const { network, leaf, orders } = await request.json<Orders>()
    const answers = await env.SHARDS.getByName(shardObjectName(network, leaf)).execute(
      orders.map(requestOf),
      'local',
    )

    return Response.json(answers.map(outcomeOf))
  },
}

function requestOf({ do: what, seed, prefix, sequence }: Order): ShardRequest {
  const key = keyOf(seed, prefix)
  if (what === 'get') {
    return { kind: 'get', key, of: 'signed' }
  }

  if (what === 'fetch') {
    return { kind: 'get', key, of: 'value' }
  }

  if (what === 'keep') {
    return {
      kind: 'put',
      record: valueRecord(key, { ttlSeconds: TTL_SECONDS }),
      owner: ownerOf(seed),
    }
  }

  const terms = {
    sequence: sequence ?? 1,
    says: `${sequence}`,
    createdMs: Date.now(),
    ttlSeconds: TTL_SECONDS,
  }

  return { kind: 'put', record: signedOf(key, terms), owner: peerOf(seed) }
}

/** Spreads the values over 256 owners. */
function ownerOf(seed: string): Uint8Array {
  return peerOf(Number(seed) % 256)
}

function outcomeOf(answer: ShardAnswer): Outcome {
  switch (answer.kind) {
    case 'record': {
      const { buffer, byteOffset } = answer.bytes
      return { kind: 'record', sequence: Number(new DataView(buffer, byteOffset).getBigUint64(8)) }
    }
    case 'refused':
      return { kind: 'refused', reason: answer.reason }
    case 'moved':
      return answer
    case 'stored':
    case 'nothing':
      return { kind: answer.kind }
    default:
      throw new TypeError(`unexpected answer ${answer.kind}`)
  }
}
