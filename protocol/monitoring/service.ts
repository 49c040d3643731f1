// The Worker's interface to the metrics service. Objects report to it through `SourceService`
// (protocol/core/edge/metrics.ts).

import type { Payer } from '../core/edge/budget/budget.ts'
import { METRICS_SERVICE, type Metrics } from '../core/edge/metrics.ts'
import { type ServiceEnv, serviceClient } from '../core/edge/service-object.ts'
import type { RaisedAlert } from './alerts.ts'
import type { Attempt } from './attempts.ts'
import type { NetworkHealth } from './health.ts'
import type { RangeName } from './limits.ts'
import type { findPeer } from './peers.ts'
import type { QueueStats } from './queue-stats.ts'
import type { Topology } from './topology.ts'
import type { DeploymentView } from './view.ts'

export interface NetworkStatus {
  readonly health: NetworkHealth
  readonly queues: QueueStats
}

export interface MetricsApi {
  /**
   * Stores what an isolate has collected since its last report. Returns the pairs of providers and
   * NAT types for which direct attempts should be skipped.
   */
  reportIsolate(counts: Metrics, attempts: readonly Attempt[], payer?: Payer): string[]
  raiseAlert(alert: RaisedAlert): void
  status(network: string): NetworkStatus
  /** Returns the total number of room members. A peer counts once for each room that it is in. */
  connections(network: string): number
  topology(network: string, limit: number): Topology
  peer(network: string, id: string): ReturnType<typeof findPeer>
  /** Returns the names of the rooms that a peer is in, or is reconnecting to. */
  roomsOf(network: string, id: string): string[]
  /**
   * Returns the combined metrics and alerts of all networks. The time range ends with the step that
   * contains `untilMs`.
   */
  deployment(range: RangeName, untilMs?: number): DeploymentView
}

export const metricsService = (env: ServiceEnv) => serviceClient<MetricsApi>(env, METRICS_SERVICE)
