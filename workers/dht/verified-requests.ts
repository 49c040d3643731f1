// Answers the DHT requests of all routes. Writes are verified first. Reads are answered from memory, from the cache
// of the data centre, or by the shards. Each of these is about a hundred times as slow as the one before.

import { encodeSource } from '../../protocol/dht/client-source.ts'
import { readingOf, verifyQuestion } from '../../protocol/dht/crypto/request-verification.ts'
import { DHT_FRESH_MS, DHT_HOT_BYTES_MAX } from '../../protocol/dht/limits.ts'
import { nameOfGet, RecordCache } from '../../protocol/dht/record-cache.ts'
import type { DhtAnswer, DhtQuestion, ShardRequest } from '../../protocol/dht/types.ts'
import { admissionContext } from '../core/admission-context.ts'
import type { EdgeContext } from '../core/feature.ts'
import { hashAddress } from '../core/middleware/client-address.ts'
import { regionOf } from '../core/region.ts'
import { askShards } from './shard-client.ts'
import { cachedValue, keepValue } from './value-cache.ts'

/** Shared by all requests of this isolate. */
const hot = new RecordCache(DHT_HOT_BYTES_MAX, DHT_FRESH_MS)

const NO_PEER = new Uint8Array()
const FAILED: DhtAnswer = { kind: 'refused', reason: 'internal', retryAfterMs: 1_000 }

/** `asker`: the peer whose pass was shown. Reads need none. */
export async function ask(
  c: EdgeContext,
  question: DhtQuestion,
  asker: Uint8Array = NO_PEER,
): Promise<DhtAnswer> {
  if (question.kind === 'get') return get(c, question)
  const request =
    readingOf(question) ?? (await verifyQuestion(await admissionContext(c.env), question, asker, Date.now()))
  if (typeof request === 'string') return { kind: 'refused', reason: request, retryAfterMs: 0 }
  const answer = await askShard(c, await withSource(c, request))
  if (question.kind === 'put') hot.forget(c.get('network'), question.key)
  return answer
}

/** Adds what the edge sees of a writer: its address for the quota, and its region instead of the claimed one. */
export async function withSource(c: EdgeContext, request: ShardRequest): Promise<ShardRequest> {
  const region = regionOf(c.req.raw)
  if (request.kind === 'provide' && region !== '') return { ...request, head: { ...request.head, region } }
  if (request.kind !== 'put') return request
  const { kind } = request.record
  if (kind !== 'announcement' && kind !== 'ipns') return request
  const hash = await hashAddress(c.req.raw, c.env, `${kind} in ${c.get('network')}`)
  return { ...request, source: hash && encodeSource(hash, region) }
}

async function get(c: EdgeContext, question: DhtQuestion & { readonly kind: 'get' }): Promise<DhtAnswer> {
  const network = c.get('network')
  const [name, nowMs] = [nameOfGet(network, question), Date.now()]
  const known = hot.get(name, nowMs)
  if (known !== undefined) return known
  // Unless the caller asks for a value, signed records come first, and these are never in the cache.
  const cached = question.of === 'value' ? await cachedValue(network, question.key, nowMs) : undefined
  const answer = cached ?? (await askShard(c, question))
  if (answer.kind !== 'record') return answer
  hot.keep(name, answer, Date.now())
  const kept = cached === undefined ? keepValue(network, question.key, answer, Date.now()) : undefined
  if (kept !== undefined) c.executionCtx.waitUntil(kept)
  return answer
}

async function askShard(c: EdgeContext, request: ShardRequest): Promise<DhtAnswer> {
  const [answer] = await askShards(c, [request])
  return answer === undefined || answer.kind === 'moved' ? FAILED : answer
}
