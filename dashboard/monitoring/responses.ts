// The response types of the /network/ routes. The edge serves this dashboard itself, so the two are
// always on the same version.

import type { NetworkHealth as Health } from '../../protocol/features/monitoring/health.ts'
import type { Topology as Graph } from '../../protocol/features/monitoring/topology.ts'
import type { Ban } from '../admin/blacklist/ban-controls.tsx'
import type { KnownPeer } from './known-peers.ts'

export type {
  HealthStatus,
  HistoryPoint,
  QueueStats,
} from '../../protocol/features/monitoring/health.ts'
export type { DeploymentView } from '../../protocol/features/monitoring/view.ts'

export type NetworkHealth = Health & { readonly refreshMs: number }

/**
 * The flags are set if the edge withheld the peers, or their user ids, because the request had no
 * admin token.
 */
export type Topology = Omit<Graph, 'peers'> & {
  readonly peers: readonly TopologyPeer[]
  readonly atMs: number
  readonly restricted?: true
  readonly userIdsHidden?: true
}

export type TopologyPeer = Graph['peers'][number] & Partial<KnownPeer>
export type TopologyLink = Graph['links'][number]
export type PeerInfo = { readonly seenAtMs: number | null; readonly blacklisted: Ban | null }
