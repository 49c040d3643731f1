// The Worker's interface to the metrics service. Objects report to it through `SourceService`
// (protocol/core/edge/metrics.ts).

import type { Payer } from '../../core/edge/allowance/payer.ts'
import { METRICS_SERVICE, type Metrics } from '../../core/edge/metrics.ts'
import { type ServiceEnv, serviceClient } from '../../core/edge/service-object.ts'
import type { Evidence, VerdictService } from '../../core/edge/verdict.ts'
import type { RaisedAlert } from './alerts.ts'
import type { Attempt, PairKey } from './attempts.ts'
import type { NetworkHealth, QueueStats } from './health.ts'
import type { RangeName } from './limits.ts'
import type { PeerDetail, Topology } from './topology.ts'
import type { DeploymentView } from './view.ts'

export interface NetworkStatus {
  readonly health: NetworkHealth
  readonly queues: QueueStats
}

export interface MetricsApi extends VerdictService {
  /**
   * Stores what an isolate of the Worker has collected since its last report: counts of requests,
   * and whether clients' attempts to connect directly have worked. The writes are charged to the
   * storage allowance of `payer`, the client that caused the report.
   *
   * To save the isolate a second call, the answer lists the combinations of internet providers and
   * NAT types between which direct connections rarely work.
   */
  reportIsolate(
    counts: Metrics,
    directAttempts: readonly Attempt[],
    payer: Payer,
    evidence?: Evidence,
  ): PairKey[]
  raiseAlert(alert: RaisedAlert): void
  status(network: string): NetworkStatus
  /** A peer counts once for each room that it is in. */
  countRoomMembers(network: string): number
  /** Returns up to `peersMax` peers, with their rooms and the links between them. */
  topology(network: string, peersMax: number): Topology
  /** Returns the status, rooms and links of a peer. For an unknown peer, `seenAtMs` is null. */
  peer(network: string, id: string): PeerDetail
  /**
   * Returns the combined metrics and alerts of all networks. A range is divided into equal steps,
   * such as the minutes of an hour. The last step contains `untilMs`, which defaults to now.
   */
  deployment(range: RangeName, untilMs?: number): DeploymentView
}

export const metricsService = (env: ServiceEnv) => serviceClient<MetricsApi>(env, METRICS_SERVICE)
