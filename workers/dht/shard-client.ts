// Sends requests to a network's shards, starting with the region nearest to the caller. Each isolate caches the shard tree,
// and learns about new splits from redirects.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { quotaProblemOf } from '../../protocol/core/edge/budget/quota.ts'
import type { Region } from '../../protocol/core/edge/regions.ts'
import { costOfRequests } from '../../protocol/dht/cost.ts'
import { shardObjectName } from '../../protocol/dht/key-space.ts'
import { nearestFirst, RegionQuery, type ShardSite, sitesOf } from '../../protocol/dht/region-query.ts'
import { type ShardCall, ShardQuery } from '../../protocol/dht/shard-query.ts'
import { type ShardTreeCache, ShardTreeCaches } from '../../protocol/dht/shard-tree.ts'
import type { ShardAnswer, ShardRequest } from '../../protocol/dht/types.ts'
import { paidWrite, payerOf } from '../core/budget.ts'
import type { EdgeContext, Env, Namespace } from '../core/feature.ts'
import { regionOf } from '../core/region.ts'

interface ShardStub {
  /** Answers in the order of the requests. */
  ask(requests: readonly ShardRequest[], payer?: Payer): Promise<readonly ShardAnswer[]>
}

export type ShardNamespace = Namespace<ShardStub>

interface Bindings extends Env {
  readonly SHARDS: ShardNamespace
  readonly DHT_REGIONS?: string
}

const tries = new ShardTreeCaches()

/**
 * Resolves to one answer per request, in order. An unreachable shard produces a refusal rather than an exception. Writes are
 * charged to the edge's budget first, and the promise rejects if a quota is exhausted.
 */
export function askShards(
  c: EdgeContext,
  requests: readonly ShardRequest[],
): Promise<readonly ShardAnswer[]> {
  const sites = nearestFirst(sitesOf(c.env as Bindings), regionOf(c.req.raw))
  const cost = costOfRequests(requests, sites.length)
  const ask = () => askSites(c, sites, requests)
  // A provider list is never refunded, because it wakes many shards and some of them may store it. With several regions, the
  // others may lack a record that the nearest one already had.
  const wrote = (answer: ShardAnswer, index: number) =>
    sites.length > 1 || requests[index]?.kind === 'provide' || (answer.kind === 'stored' && answer.isNew)
  return cost.rows === 0 ? ask() : paidWrite(c, cost, ask, (answers) => answers.some(wrote))
}

async function askSites(
  c: EdgeContext,
  sites: readonly ShardSite[],
  requests: readonly ShardRequest[],
): Promise<readonly ShardAnswer[]> {
  const leaves = tries.of(c.get('network'), sites)
  const query = new RegionQuery(leaves, requests)
  for (let answers = query.answers(); ; answers = query.answers()) {
    if (answers !== undefined) {
      for (const { site, requests } of query.behind()) {
        const behind = new ShardQuery(leaves[site] as ShardTreeCache, requests)
        c.executionCtx.waitUntil(finish(c, sites[site] as ShardSite, behind))
      }
      return answers
    }
    await round(c, sites[query.site] as ShardSite, query)
  }
}

/**
 * Replicates writes to another region in the background. A lost write is repaired the next time its owner refreshes the
 * record.
 */
async function finish(c: EdgeContext, site: ShardSite, query: ShardQuery): Promise<void> {
  while (query.answers() === undefined) await round(c, site, query)
}

async function round(c: EdgeContext, site: ShardSite, query: ShardQuery | RegionQuery): Promise<void> {
  const asked = query.calls().map(async (call) => ({ call, answers: await callShard(c, site, call) }))
  for (const { call, answers } of await Promise.all(asked)) query.answered(call, answers)
}

async function callShard(
  c: EdgeContext,
  { region, hint }: ShardSite,
  { shard, requests }: ShardCall,
): Promise<readonly ShardAnswer[] | undefined> {
  const options: { locationHint?: Region } = hint === undefined ? {} : { locationHint: hint }
  const name = shardObjectName(c.get('network'), shard, region)
  try {
    return await (c.env as Bindings).SHARDS.getByName(name, options).ask(requests, await payerOf(c))
  } catch (error) {
    if (quotaProblemOf(error) !== undefined) throw error
    return undefined
  }
}
