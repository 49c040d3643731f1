// Reports this node's links to the *network state*, the shared log (a DAG) in which the members of
// an agreement record their topology. Every second, it compares the agreed state with what this
// node observes, and appends the differences. protocol/features/dag/network-state.ts has the
// rules.
//
// A node is a member, whose tabs and devices are its *endpoints*. *Validators* are members who
// vote.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  changesToReport,
  type NetworkNode,
  type Observation,
  type TopologyChange,
} from '../../../protocol/features/dag/network-state.ts'
import { type FeatureHost, getLinks } from '../../host/index.ts'
import type { AgreementAccess } from '../agreement/index.ts'
import type { Dag } from './api.ts'

const REPORT_INTERVAL_MS = 1_000

export class TopologyReporter {
  readonly #host: FeatureHost
  readonly #agreement: AgreementAccess
  readonly #dag: Dag<TopologyChange, NetworkNode>
  /** The change with which this node announces itself. */
  readonly #announcement: TopologyChange
  readonly #timer: ReturnType<typeof setInterval>
  #hasTriedToAnnounce = false
  #isReporting = false

  /** Starts reporting, until `stop` is called or the DAG closes. */
  constructor(
    host: FeatureHost,
    agreement: AgreementAccess,
    dag: Dag<TopologyChange, NetworkNode>,
    announcement: TopologyChange,
  ) {
    this.#host = host
    this.#agreement = agreement
    this.#dag = dag
    this.#announcement = announcement

    this.#timer = setInterval(() => this.#report(), REPORT_INTERVAL_MS)
    dag.signal.addEventListener('abort', () => this.stop())
    void this.#report()
  }

  stop(): void {
    clearInterval(this.#timer)
  }

  async #report(): Promise<void> {
    const isHalted = this.#dag.error?.code === 'too-few-peers'
    const isMember = this.#agreement.members().includes(this.#host.self.id)
    if (this.#isReporting || isHalted || !isMember) {
      return
    }

    const changes = this.#takeChanges()

    this.#isReporting = true
    await Promise.all(changes.map((change) => this.#append(change)))
    this.#isReporting = false
  }

  #takeChanges(): TopologyChange[] {
    const self = this.#host.self.id
    const nodes = this.#dag.data

    // We first announce ourselves, and do so again if the others have removed us since.
    if (!this.#hasTriedToAnnounce || !nodes.has(self)) {
      this.#hasTriedToAnnounce = true
      return [this.#announcement]
    }

    const changes = changesToReport(self, nodes, (peer) => this.#observe(peer))
    return changes.filter((change) => this.#isOursToReport(change))
  }

  #observe(peer: string): Observation {
    const endpoints = this.#agreement.endpoints().filter(({ id }) => id === peer)

    // We call a peer absent only if we can be sure that it has left. If we have blocked it, or have
    // lost the edge, it may well still be there for the others.
    if (endpoints.length === 0) {
      const isAbsent = this.#dag.state === 'online' && !this.#host.peers.isBlocked(peer as PeerId)
      return { kind: isAbsent ? 'absent' : 'unreachable' }
    }

    const links = endpoints.map((endpoint) => getLinks(this.#host).find(endpoint))
    const working = links.find((link) => link?.isReachable)
    if (working === undefined) {
      return { kind: 'unreachable' }
    }

    const { roundTripMs } = working
    return roundTripMs === undefined ? { kind: 'unmeasured' } : { kind: 'linked', roundTripMs }
  }

  /**
   * A validator reports changes only from the tab that signs its votes, because two of its
   * endpoints would contradict each other. Any other member reports only departures.
   */
  #isOursToReport({ type }: TopologyChange): boolean {
    const isValidator = this.#agreement.validators().includes(this.#host.self.id)
    return isValidator ? this.#agreement.isVotingTab() : type === 'node-left'
  }

  #append(change: TopologyChange): Promise<unknown> {
    return this.#dag.append(change).catch((error: WaypostError) => {
      // A declined report is normal. It is out of date, or awaits confirmation by other nodes.
      if (error.code !== 'declined' && !this.#dag.signal.aborted) {
        const logFailure = this.#host.report.failure('reporting the topology')
        logFailure(error)
      }
    })
  }
}
