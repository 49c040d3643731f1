// The data for watchers of a network. All watchers of an isolate share one call for each registry.
// Registries without rooms are asked less often.

import {
  REGISTRY_ANSWER_MS,
  WATCH_EVERY_MIN_MS,
  WATCH_EVERY_MS,
  WATCH_PEERS_MAX,
  WATCH_QUIET_MS,
  WATCHED_NETWORKS_MAX,
} from '../../protocol/network/limits.ts'
import type { EdgeContext } from '../core/feature.ts'
import { type RegistrySnapshot, registriesOf, reportPeriodMs, soon } from './registries.ts'
import { Shared } from './response-cache.ts'

interface Known {
  readonly look: RegistrySnapshot
  readonly atMs: number
}

/** By registry; undefined for one that did not answer. */
export type RegistrySnapshots = readonly (RegistrySnapshot | undefined)[]

const shared = new Shared<readonly (Known | undefined)[]>(WATCHED_NETWORKS_MAX, REGISTRY_ANSWER_MS + 1_000)

/** Rooms report once in a period, so asking much more often shows nothing new. */
export function watchEveryMs(c: EdgeContext): number {
  const periodMs = reportPeriodMs(c)
  if (periodMs === 0) return WATCH_EVERY_MS
  return Math.min(WATCH_EVERY_MS, Math.max(WATCH_EVERY_MIN_MS, periodMs / 12))
}

function quietMs(c: EdgeContext): number {
  const periodMs = reportPeriodMs(c)
  return periodMs === 0 ? WATCH_QUIET_MS : Math.min(WATCH_QUIET_MS, periodMs / 4)
}

export async function takeSnapshot(c: EdgeContext, network: string): Promise<RegistrySnapshots> {
  // Data that is up to half a period old is shared, so that watchers do not each cause new requests.
  const known = await shared.get(network, watchEveryMs(c) / 2, (before) => look(c, network, before))
  return known.map((each) => each?.look)
}

function look(
  c: EdgeContext,
  network: string,
  before: readonly (Known | undefined)[] | undefined,
): Promise<readonly (Known | undefined)[]> {
  const atMs = Date.now()
  const asked = registriesOf(c, network).map(async (stub, registry) => {
    const known = before?.[registry]
    if (known !== undefined && known.look.view.rooms === 0 && atMs - known.atMs < quietMs(c)) return known
    const answer = await soon(() => stub.look(WATCH_PEERS_MAX))
    return answer && { look: answer.value, atMs }
  })
  return Promise.all(asked)
}
