// The types of the answers below /network/. The edge serves this dashboard itself, so both have the same version.

import type { NetworkHealth as Health } from '../../protocol/monitoring/health.ts'
import type { Topology as Graph } from '../../protocol/monitoring/topology.ts'

export type { HealthStatus, HistoryPoint, QueueStats } from '../../protocol/monitoring/health.ts'
export type { DeploymentView } from '../../protocol/monitoring/view.ts'

export type NetworkHealth = Health & { readonly refreshMs: number }
/** It is `restricted` if the edge shows its peers only with the admin token. */
export type Topology = Graph & { readonly atMs: number; readonly restricted?: true }
export type TopologyPeer = Graph['peers'][number]
export type TopologyLink = Graph['links'][number]
