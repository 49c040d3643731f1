// Sends requests to a network's shards, starting with the region nearest to the caller. Each
// isolate caches the shard tree, and learns about new splits from redirects.
//
// A *shard* is a Durable Object that stores a range of the DHT's keys. A full shard splits, so the
// shards form a tree. Each region has its own copy of the DHT, which is called a *site*.
//
// `RegionQuery` and `ShardQuery` decide which shards to call, and do no I/O. This file makes their
// calls in rounds and feeds the answers back, until every request has its answer.

import type { Payer } from '../../protocol/core/edge/budget/payer.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import type { Region } from '../../protocol/core/edge/regions.ts'
import { costOfRequests } from '../../protocol/dht/cost.ts'
import { shardObjectName } from '../../protocol/dht/key-space.ts'
import { RegionQuery } from '../../protocol/dht/region-query.ts'
import { type ShardCall, ShardQuery } from '../../protocol/dht/shard-query.ts'
import { CachedShardTrees } from '../../protocol/dht/shard-tree.ts'
import { nearestFirst, readSites, type ShardSite } from '../../protocol/dht/sites.ts'
import {
  type DhtAnswer,
  refusal,
  type ShardAnswer,
  type ShardRequest,
} from '../../protocol/dht/types.ts'
import { getPayer, paidWrite } from '../core/budget.ts'
import type { EdgeContext, Env, Namespace } from '../core/feature.ts'
import { logFailure } from '../core/metrics/log.ts'
import { getRequestRegion } from '../core/routing/region.ts'
import { forgetClosestPeers, queryClosest } from './closest-cache.ts'

interface ShardStub {
  /** Resolves to one answer per request, in the same order. */
  execute(requests: readonly ShardRequest[], payer: Payer): Promise<readonly ShardAnswer[]>
}

export type ShardNamespace = Namespace<ShardStub>

interface Bindings extends Env {
  readonly SHARDS: ShardNamespace
  readonly DHT_REGIONS?: string
}

const trees = new CachedShardTrees()

const RETRY_AFTER_MS = 1_000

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
  const run = () => querySites(c, sites, requests)

  const isReadOnly = cost.rows === 0
  if (isReadOnly) {
    return run()
  }

  return paidWrite(c, cost, run, (answers) => mayHaveWritten(sites, requests, answers))
}

/** Like `queryShards`, for a single request. */
export async function queryShard(c: EdgeContext, shardRequest: ShardRequest): Promise<DhtAnswer> {
  const [answer] = await queryShards(c, [shardRequest])

  // `queryShards` answers every request and follows redirects, which its type does not express.
  const isFinal = answer !== undefined && answer.kind !== 'moved'
  return isFinal ? answer : refusal('internal', RETRY_AFTER_MS)
}

/** The budget refunds a write only if it has certainly stored nothing. */
function mayHaveWritten(
  sites: readonly ShardSite[],
  requests: readonly ShardRequest[],
  answers: readonly ShardAnswer[],
): boolean {
  // The other sites may lack a record that the nearest one already had.
  const isReplicated = sites.length > 1
  // The keys of a `provide` go to many shards, some of which may have stored theirs.
  const hasProvide = requests.some(({ kind }) => kind === 'provide')
  const hasNewRecord = answers.some((answer) => answer.kind === 'stored' && answer.isNew)

  return isReplicated || hasProvide || hasNewRecord
}

/** Asks one site after another until all requests are settled. */
async function querySites(
  c: EdgeContext,
  sites: readonly ShardSite[],
  requests: readonly ShardRequest[],
): Promise<readonly ShardAnswer[]> {
  const siteAt = (index: number) => sites[index] as ShardSite
  const getTree = (site: ShardSite) => trees.get(c.get('network'), site)

  // The first site is listed separately, because the type requires a non-empty list.
  const query = new RegionQuery([getTree(siteAt(0)), ...sites.slice(1).map(getTree)], requests)

  let answers = query.answers()
  while (answers === undefined) {
    await runRound(c, siteAt(query.siteIndex), query)
    answers = query.answers()
  }

  for (const replication of query.pendingReplications()) {
    const site = siteAt(replication.siteIndex)
    c.executionCtx.waitUntil(
      replicate(c, site, new ShardQuery(getTree(site), replication.requests)),
    )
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
  { location, regionInNames }: ShardSite,
  { shard, requests }: ShardCall,
): Promise<readonly ShardAnswer[] | undefined> {
  const options: { locationHint?: Region } =
    location === undefined ? {} : { locationHint: location }
  const name = shardObjectName(c.get('network'), shard, regionInNames)
  const send = async (batch: readonly ShardRequest[]) =>
    (c.env as Bindings).SHARDS.getByName(name, options).execute(batch, await getPayer(c))

  try {
    const [request] = requests
    if (request?.kind === 'closest' && requests.length === 1) {
      return await queryClosest(name, request, send)
    }

    const answers = await send(requests)
    // The write may be a new announcement, which the cached list of peers would lack.
    if (requests.some(({ kind }) => kind === 'put')) {
      forgetClosestPeers(name)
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
