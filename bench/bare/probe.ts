// Lets benchmarks inspect and fill a server's objects through a separate port, so that the Worker under test needs no extra route. GET
// returns an object's `probe()`, and POST writes unverified values to a DHT shard.

import { KEY_BYTES } from '../../protocol/dht/key-space.ts'
import type { ShardAnswer, ShardRequest, StoredRecord, Verified } from '../../protocol/dht/types.ts'

interface Probed {
  getByName(name: string): {
    probe(): Promise<unknown>
    execute(requests: readonly ShardRequest[]): Promise<readonly ShardAnswer[]>
  }
}

/** The owner of all values. Any owner will do, because a benchmark never reaches the quotas. */
const OWNER = new Uint8Array(KEY_BYTES)

export default {
  async fetch(request: Request, env: Readonly<Record<string, Probed>>): Promise<Response> {
    const { searchParams } = new URL(request.url)
    const object = env[searchParams.get('of') ?? '']?.getByName(searchParams.get('name') ?? '')
    if (object === undefined) return new Response(null, { status: 404 })
    if (request.method !== 'POST') return Response.json(await object.probe())
    const answers = await object.execute(
      putsOf(await request.arrayBuffer(), Number(searchParams.get('bytes'))),
    )
    const refused = answers.find(({ kind }) => kind !== 'stored')
    return Response.json(refused ?? null, { status: refused === undefined ? 200 : 500 })
  },
}

/** Decodes a sequence of keys, each followed by its value record. All records have the same length. */
function putsOf(all: ArrayBuffer, bytes: number): ShardRequest[] {
  const puts: ShardRequest[] = []
  for (let at = 0; at < all.byteLength; at += KEY_BYTES + bytes) {
    const [key, end] = [new Uint8Array(all.slice(at, at + KEY_BYTES)), at + KEY_BYTES + bytes]
    const ttlSeconds = new DataView(all).getUint32(at + KEY_BYTES + 2)
    const record = { kind: 'value', key, ttlSeconds, bytes: new Uint8Array(all.slice(at + KEY_BYTES, end)) }
    puts.push({ kind: 'put', record: record as Verified<StoredRecord>, owner: OWNER })
  }
  return puts
}
