// Sends requests to a network's shards, starting with the region nearest to the caller. Each
// isolate caches the shard tree, and learns about new splits from redirects.
//
// `RegionQuery` and `ShardQuery` decide which shards to call, and do no I/O. This file makes their
// calls in rounds and feeds the answers back, until every request has its answer.

import type { DhtShard } from '../../durable-objects/dht/index.ts'
import type { Cost } from '../../protocol/core/edge/allowance/account.ts'
import { findQuotaProblem } from '../../protocol/core/edge/allowance/quota.ts'
import type { Region } from '../../protocol/core/edge/regions.ts'
import { rootPrefix, shardObjectName } from '../../protocol/dht/key-space.ts'
import { DHT_CLOSEST_MAX } from '../../protocol/dht/limits.ts'
import { RegionQuery, type ShardCall, ShardQuery } from '../../protocol/dht/shard-query.ts'
import { CachedShardTrees } from '../../protocol/dht/shard-tree.ts'
import { nearestFirst, readSites, type ShardSite } from '../../protocol/dht/sites.ts'
import {
  type ClosestRequest,
  type DhtAnswer,
  refusal,
  type ShardAnswer,
  type ShardRequest,
} from '../../protocol/dht/types.ts'
import type { EdgeContext, Env, Namespace, Stub } from '../core/feature.ts'
import { logFailure } from '../core/metrics/log.ts'
import { getPayer, paidWrite } from '../core/payments.ts'
import { SharedLoads } from '../core/shared-loads.ts'
import { getRequestRegion } from '../routing/region.ts'

export type ShardNamespace = Namespace<Stub<DhtShard>>

interface Bindings extends Env {
  readonly SHARDS: ShardNamespace
  readonly DHT_REGIONS?: string
}

const trees = new CachedShardTrees()

const RETRY_AFTER_MS = 1_000

/**
 * Resolves to one answer per request, in order. An unreachable shard produces a refusal rather than
 * an exception. Writes are charged to the caller first, and the promise rejects if a quota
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

/** A write is refunded only if it has certainly stored nothing. */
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

// ---- each shard's list of announced peers -------------------------------------------------------

/**
 * Maximum delay before a peer that announced itself through another isolate appears in the result
 * of `closest`.
 */
const PEER_LIST_CACHE_MS = 60_000
const PEER_LISTS_CACHED_MAX = 64

interface PeerList {
  /** The request that the shard was asked. */
  readonly request: ClosestRequest
  readonly answer: ShardAnswer | undefined
}

/** Caches each shard's last answer to `closest`, by the shard's object name. */
const peerLists = new SharedLoads<PeerList>('a shard of the DHT', PEER_LISTS_CACHED_MAX)

/**
 * A shard with few peers returns all of them for any key, so its answer can be reused. Otherwise,
 * each search in a small network would cost a request to every shard. The peers may be in any order
 * and exceed the request's limit, because `ShardQuery` sorts and trims them.
 */
async function queryClosest(
  shardName: string,
  request: ClosestRequest,
  send: (requests: readonly ShardRequest[]) => Promise<readonly ShardAnswer[]>,
): Promise<readonly ShardAnswer[]> {
  const load = async () => {
    const [answer] = await send([{ ...request, limit: DHT_CLOSEST_MAX }])
    return { atMs: Date.now(), value: { request, answer } }
  }

  const cached = await peerLists
    .get(shardName, PEER_LIST_CACHE_MS, load)
    .catch((error: unknown) => {
      // The query retries a failed call, which must then reach the shard.
      peerLists.delete(shardName)
      throw error
    })

  const { answer } = cached
  if (answer === undefined) {
    return send([request])
  }

  const wasLoadedForThisRequest = cached.request === request
  const listsAllPeers = answer.kind === 'closest' && answer.records.length < DHT_CLOSEST_MAX
  if (wasLoadedForThisRequest || listsAllPeers) {
    return [answer]
  }

  // The cached answer is for another search, and may lack the peers closest to our key.
  return send([request])
}

// ---- what writes cost, including the deletion of the records when they expire -------------------

/** A record is written once and deleted once. */
const ROWS_PER_RECORD = 2
/**
 * Extra rows for each shard that a request touches. The shard updates the owner's usage when it
 * stores a record and when it deletes it, and the ledger records the charge. All records share the
 * shard's sweeps, whose own rows `SHARD_SWEEP_PAUSE_MS` bounds.
 */
const ROWS_PER_SHARD = 3
/** Space taken by a row's keys and timestamps. */
const ROW_BYTES = 160
/**
 * On disk, a table without row ids takes 1.7 times the size of its rows
 * (durable-objects/dht/schema.ts).
 */
const DISK_FACTOR = 1.7

/**
 * Returns the cost of the requests when each record is stored in `copies` regions. Reads are not
 * charged to the allowance.
 */
function costOfRequests(requests: readonly ShardRequest[], copies: number): Cost {
  let rows = 0
  let bytes = 0

  for (const request of requests) {
    if (request.kind === 'put') {
      rows += ROWS_PER_RECORD + ROWS_PER_SHARD
      bytes += ROW_BYTES + request.record.bytes.length
    } else if (request.kind === 'provide') {
      for (const { path } of request.keys) {
        rows += ROWS_PER_RECORD
        bytes += ROW_BYTES + path.length
      }

      // Each shard stores its own copy of the list's head.
      const shardCount = new Set(request.keys.map(({ key }) => rootPrefix(key))).size
      rows += shardCount * (ROWS_PER_RECORD + ROWS_PER_SHARD)
      bytes += shardCount * (ROW_BYTES + request.head.bytes.length)
    }
  }

  return {
    rows: rows * copies,
    bytes: Math.ceil(bytes * DISK_FACTOR) * copies,
  }
}
