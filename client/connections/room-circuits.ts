// With the setting `roomRelays`, two members of a room that have lost every other path to each
// other talk through a third member, the *forwarder*. Such a path is a *circuit*. On each tick, the
// table in protocol/connections/forwarder-table.ts chooses the routes, and this file opens, probes
// and closes our ends of the circuits to match. Peers are identified by their endpoint keys.

import {
  CIRCUIT_TICK_MS,
  type ForwarderTable,
  isChooser,
} from '../../protocol/connections/forwarder-table.ts'
import { parseEndpointKey, toEndpointKey } from '../../protocol/connections/frames.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { REGIONS } from '../../protocol/core/edge/regions.ts'
import { type FeatureHost, nowMs } from '../core/index.ts'
import type { CircuitEnds, OpenCircuit } from './circuit-ends.ts'
import type { Forwarder } from './forwarder.ts'
import { describeRoomMembers } from './room-members.ts'

interface RoomCircuitsOptions {
  readonly host: FeatureHost
  readonly settings: ConnectionSettings
  readonly ends: CircuitEnds
  readonly table: ForwarderTable
  readonly ownForwarder: Forwarder
}

export class RoomCircuits {
  readonly #host: FeatureHost
  readonly #settings: ConnectionSettings
  readonly #ends: CircuitEnds
  readonly #table: ForwarderTable
  /** Forwards for other members, and offers them that service on each tick. */
  readonly #ownForwarder: Forwarder
  #timer: ReturnType<typeof setInterval> | undefined

  constructor({ host, settings, ends, table, ownForwarder }: RoomCircuitsOptions) {
    this.#host = host
    this.#settings = settings
    this.#ends = ends
    this.#table = table
    this.#ownForwarder = ownForwarder
    host.signal.addEventListener('abort', () => clearInterval(this.#timer))
  }

  /** The chosen routes, as they appear in the client's status. */
  get status() {
    return [...this.#table.chosenRoutes].map(([peer, { forwarder }]) => {
      const reputation = this.#table.getReputation(forwarder)
      return { peer: parseEndpointKey(peer).id, relay: parseEndpointKey(forwarder).id, reputation }
    })
  }

  /** Starts the ticks once the application has turned on `roomRelays`. */
  async onSettingsChanged(): Promise<void> {
    if (this.#settings.roomRelays === 'off' || this.#host.signal.aborted) {
      return
    }

    this.#timer ??= setInterval(() => this.#tick(), CIRCUIT_TICK_MS)
    const info = await this.#host.edge.info()
    this.#table.setRegion(REGIONS.find((region) => region === info?.region))
  }

  #tick(): void {
    const members = describeRoomMembers(this.#host, this.#settings)

    this.#table.tick(members, nowMs(), Math.random)
    this.#ownForwarder.offer(members.keys(), this.#table)
    this.#closeUnchosen()
    this.#openAndProbeChosen()
  }

  /** Closes the circuits whose route the table has given up or replaced. */
  #closeUnchosen(): void {
    for (const [peer, { kind, route }] of this.#ends.byPeer) {
      const chosenRoute = this.#table.chosenRoutes.get(peer)

      // A neighbour can also set up a circuit, by introducing a peer (introduced-circuits.ts). Such
      // a circuit stays open only while the table has no route. Otherwise the neighbour could force
      // itself on us as the forwarder.
      if (kind === 'introduced' && chosenRoute === undefined) {
        continue
      }

      // The table keeps the same route object for as long as it stands by that choice.
      if (chosenRoute !== route) {
        this.#ends.close(peer)
      }
    }
  }

  #openAndProbeChosen(): void {
    for (const [peer, route] of this.#table.chosenRoutes) {
      const alreadyOpen = this.#ends.byPeer.get(peer)
      const circuit = alreadyOpen ?? this.#ends.open(peer, route, 'room')
      if (circuit === undefined) {
        continue // The peer is blocked, or our link to it is gone.
      }

      const isProbeUnanswered = route.probedAtMs !== undefined

      // Only one of the two ends chooses the forwarder. It asks the other to open the circuit, and
      // repeats that for as long as a probe is unanswered.
      const needsRequest = alreadyOpen === undefined || isProbeUnanswered
      if (needsRequest && isChooser(toEndpointKey(this.#host.self), peer)) {
        this.#ends.sendRequest(peer, circuit)
      }

      if (!isProbeUnanswered) {
        void this.#probe(peer, circuit)
      }
    }
  }

  /**
   * Sends a probe to the other end, to check that the circuit works. A failure needs no handling
   * here, because the forwarder table notices that the probe stays unanswered.
   */
  async #probe(peer: string, circuit: OpenCircuit): Promise<void> {
    const { route, end } = circuit
    this.#table.recordProbeSent(route, nowMs())

    const isAnswered = await this.#ends.sendOverLink(peer, { kind: 'probe' })

    // If the circuit was replaced while we waited, the answer may have come through its
    // replacement, and says nothing about this one.
    if (isAnswered && this.#ends.byPeer.get(peer) === circuit) {
      this.#table.recordProbeAnswer(route)

      // If messages stop getting through later on, the next tick replaces the circuit.
      const onStall = () => this.#table.recordStall(route)
      end.confirm(onStall)
    }
  }
}
