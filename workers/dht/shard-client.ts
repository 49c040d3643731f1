// Sends requests to a network's shards, starting with the region nearest to the caller. Each
// isolate caches the shard tree, and learns about new splits from redirects.
//
// A *shard* is a Durable Object that stores a range of the DHT's keys. A full shard splits, so the
// shards form a tree. Each region has its own copy of the DHT, which is called a *site*.
//
// `RegionQuery` and `ShardQuery` decide which shards to call, and do no I/O. This file makes their
// calls in rounds and feeds the answers back, until every request has its answer.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import type { Region } from '../../protocol/core/edge/regions.ts'
import { costOfRequests } from '../../protocol/dht/cost.ts'
import { shardObjectName } from '../../protocol/dht/key-space.ts'
import { DHT_CLOSEST_MAX } from '../../protocol/dht/limits.ts'
import { RegionQuery } from '../../protocol/dht/region-query.ts'
import { type ShardCall, ShardQuery } from '../../protocol/dht/shard-query.ts'
import {
  type ShardSite,
  type ShardTreeCache,
  ShardTreeCaches,
} from '../../protocol/dht/shard-tree.ts'
import { nearestFirst, readSites } from '../../protocol/dht/sites.ts'
import type { ShardAnswer, ShardRequest } from '../../protocol/dht/types.ts'
import { getPayer, paidWrite } from '../core/budget.ts'
import type { EdgeContext, Env, Namespace } from '../core/feature.ts'
import { logFailure } from '../core/metrics/log.ts'
import { getRequestRegion } from '../core/region.ts'
import { SharedLoads } from '../core/shared-loads.ts'

interface ShardStub {
  /** Resolves to one answer per request, in the same order. */
  execute(requests: readonly ShardRequest[], payer?: Payer): Promise<readonly ShardAnswer[]>
}

export type ShardNamespace = Namespace<ShardStub>

interface Bindings extends Env {
  readonly SHARDS: ShardNamespace
  readonly DHT_REGIONS?: string
}

const trees = new ShardTreeCaches()

/**
 * Maximum delay before a peer that announced itself through another isolate appears in the result
 * of `closest`.
 */
const PEER_LIST_CACHE_MS = 60_000
/** Each shard's last response to `closest`, keyed by the shard's object name. */
const peerLists = new SharedLoads<ShardAnswer | undefined>('a shard of the DHT', 64)

/**
 * Resolves to one answer per request, in order. An unreachable shard produces a refusal rather than
 * an exception. Writes are charged to the edge's budget first, and the promise rejects if a quota
 * is exhausted.
 */
export function queryShards(
  c: EdgeContext,
  requests: readonly ShardRequest[],
): Promise<readonly ShardAnswer[]> {
  const sites = nearestFirst(readSites(c.env as Bindings), getRequestRegion(c.req.raw))
  const cost = costOfRequests(requests, sites.length)
  const execute = () => querySites(c, sites, requests)

  const isReadOnly = cost.rows === 0
  if (isReadOnly) {
    return execute()
  }

  // The budget refunds a write that stored nothing, with two exceptions. A provider list goes to
  // many shards, some of which may have stored it. And in a deployment with several regions, the
  // other regions may lack a record that the nearest one already had.
  const mayHaveWritten = (answer: ShardAnswer, index: number) =>
    sites.length > 1 ||
    requests[index]?.kind === 'provide' ||
    (answer.kind === 'stored' && answer.isNew)

  return paidWrite(c, cost, execute, (answers) => answers.some(mayHaveWritten))
}

/** Asks one site after another until all requests are settled. */
async function querySites(
  c: EdgeContext,
  sites: readonly ShardSite[],
  requests: readonly ShardRequest[],
): Promise<readonly ShardAnswer[]> {
  const siteTrees = trees.forSites(c.get('network'), sites)
  const query = new RegionQuery(siteTrees, requests)

  let answers = query.answers()
  while (answers === undefined) {
    await runRound(c, sites[query.site] as ShardSite, query)
    answers = query.answers()
  }

  for (const copies of query.pendingCopies()) {
    const copying = new ShardQuery(siteTrees[copies.site] as ShardTreeCache, copies.requests)
    c.executionCtx.waitUntil(replicate(c, sites[copies.site] as ShardSite, copying))
  }

  return answers
}

/**
 * Replicates writes to another region in the background. A lost write is repaired the next time its
 * owner refreshes the record.
 */
async function replicate(c: EdgeContext, site: ShardSite, query: ShardQuery): Promise<void> {
  while (query.answers() === undefined) {
    await runRound(c, site, query)
  }
}

/** Makes the calls that the query needs now, in parallel. */
async function runRound(
  c: EdgeContext,
  site: ShardSite,
  query: ShardQuery | RegionQuery,
): Promise<void> {
  const calls = query.takeCalls().map(async (call) => {
    const answers = await callShard(c, site, call)
    return { call, answers }
  })

  for (const { call, answers } of await Promise.all(calls)) {
    query.recordOutcome(call, answers)
  }
}

/**
 * Resolves to undefined if the call failed, so that the query can retry it. Only an exhausted quota
 * is thrown.
 */
async function callShard(
  c: EdgeContext,
  { region, hint }: ShardSite,
  { shard, requests }: ShardCall,
): Promise<readonly ShardAnswer[] | undefined> {
  const options: { locationHint?: Region } = hint === undefined ? {} : { locationHint: hint }
  const name = shardObjectName(c.get('network'), shard, region)
  const execute = async (batch: readonly ShardRequest[]) =>
    (c.env as Bindings).SHARDS.getByName(name, options).execute(batch, await getPayer(c))

  try {
    const [request] = requests
    if (request?.kind === 'closest' && requests.length === 1) {
      return await queryClosest(name, request, execute)
    }

    const answers = await execute(requests)
    // The write may be a new announcement, which the cached list of peers would lack.
    if (requests.some(({ kind }) => kind === 'put')) {
      peerLists.delete(name)
    }

    return answers
  } catch (error) {
    if (findQuotaProblem(error) !== undefined) {
      throw error
    }

    logFailure('calling a shard of the DHT')(error)
    return undefined
  }
}

/**
 * Asks a shard for the peers closest to a key, through a cache. In a small network, such a search
 * has to query every shard to find enough peers, so one anonymous request would cost 16 object
 * requests. However, a shard with fewer peers than the limit returns all of them for any target, so
 * the isolate can reuse that answer.
 */
async function queryClosest(
  name: string,
  request: Extract<ShardRequest, { kind: 'closest' }>,
  execute: (requests: readonly ShardRequest[]) => Promise<readonly ShardAnswer[]>,
): Promise<readonly ShardAnswer[]> {
  let freshAnswers: readonly ShardAnswer[] | undefined
  const load = async () => {
    freshAnswers = await execute([{ ...request, limit: DHT_CLOSEST_MAX }])
    return { atMs: Date.now(), value: freshAnswers[0] }
  }

  const cached = await peerLists.get(name, PEER_LIST_CACHE_MS, load).catch((error: unknown) => {
    peerLists.delete(name) // The query retries a failed call, which must then reach the shard.
    throw error
  })

  // If this request did the loading, the answer is for its own target. An answer that another
  // request loaded is valid here only if it lists all peers of the shard.
  if (freshAnswers !== undefined) {
    return freshAnswers
  }

  const isComplete = cached?.kind === 'closest' && cached.records.length < DHT_CLOSEST_MAX
  return isComplete ? [cached] : execute([request])
}
