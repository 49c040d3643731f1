// Takes snapshots of a network, and lists what has changed between two of them as events.

import type { Ban } from '../../protocol/admin/blacklist/machine.ts'
import type { NetworkHealth } from '../../protocol/monitoring/health.ts'
import { blacklistService } from '../admin/blacklist/index.ts'
import type { EdgeContext } from '../core/feature.ts'
import { getNetworkStatus } from './shared-reads.ts'
import { getCachedTopology } from './topology.ts'
import type { Visibility } from './visibility.ts'

/** Maximum number of peers whose joins and leaves a stream reports. */
export const WATCH_PEERS_MAX = 500

export interface WatchedNetwork {
  readonly c: EdgeContext
  readonly visibility: Visibility
}

export interface Snapshot {
  readonly health: Omit<NetworkHealth, 'mail' | 'history'> & { readonly network: string }
  /** Each peer's region, keyed by PeerId. */
  readonly peers: ReadonlyMap<string, string>
  readonly bans: ReadonlyMap<string, Ban>
}

export async function takeSnapshot({ c, visibility }: WatchedNetwork): Promise<Snapshot> {
  const network = c.get('network')
  const status = await getNetworkStatus(c, network)
  const { mail: _mail, history: _history, ...totals } = status.health
  const health = { network, ...totals }

  if (visibility === 'totals') {
    return { health, peers: new Map(), bans: new Map() }
  }

  const { peers } = await getCachedTopology(c, WATCH_PEERS_MAX)
  const bans = await blacklistService(c, network).listBans()

  return {
    health,
    peers: new Map(peers.map(({ id, region }) => [id, region])),
    bans: new Map(bans.map((ban) => [ban.id as string, ban])),
  }
}

export interface Change {
  readonly event: string
  readonly data: unknown
}

/**
 * Returns the events that lead from one snapshot to the next. At the start of a stream there is
 * nothing to compare with, so the only event is the network's health.
 */
export function listChanges(previous: Snapshot | undefined, current: Snapshot): readonly Change[] {
  if (previous === undefined) {
    return [{ event: 'health', data: current.health }]
  }

  const changes: Change[] = []

  const withoutTime = ({ health }: Snapshot) => JSON.stringify({ ...health, atMs: 0 })
  if (withoutTime(previous) !== withoutTime(current)) {
    changes.push({ event: 'health', data: current.health })
  }

  for (const [id, region] of entriesNotIn(current.peers, previous.peers)) {
    changes.push({ event: 'peer-joined', data: { id, region } })
  }

  for (const [id, region] of entriesNotIn(previous.peers, current.peers)) {
    changes.push({ event: 'peer-left', data: { id, region } })
  }

  for (const [, ban] of entriesNotIn(current.bans, previous.bans)) {
    changes.push({ event: 'blacklisted', data: ban })
  }

  for (const [id] of entriesNotIn(previous.bans, current.bans)) {
    changes.push({ event: 'unblacklisted', data: { id } })
  }

  // We ignore counts that have decreased, because a decrease only means that old refusals have left
  // the measurement window.
  const newRefusals = Object.entries(current.health.refusals)
    .map(([code, count]) => [code, count - (previous.health.refusals[code] ?? 0)] as const)
    .filter(([, count]) => count > 0)
  if (newRefusals.length > 0) {
    changes.push({ event: 'refusals', data: Object.fromEntries(newRefusals) })
  }

  return changes
}

function entriesNotIn<Value>(map: ReadonlyMap<string, Value>, other: ReadonlyMap<string, Value>) {
  return [...map].filter(([key]) => !other.has(key))
}
