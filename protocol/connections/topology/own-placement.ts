// Maintains this peer's *placement*: its network coordinate (coordinates.ts), whether it is a hub
// for the peers near it, and its load. Peers form latency clusters from each other's placements
// (clusters.ts). The topology machine calls `update` once per round, which also decides whether the
// placement has changed enough to be published again.

import type { Coordinate } from '../frames.ts'
import { shouldBeHub } from './clusters.ts'
import { coordinateAt, movedMs, refine } from './coordinates.ts'
import type { Slots } from './slots.ts'
import type { TopologyConfig, TopologyEffect } from './types.ts'

/**
 * A peer publishes a new coordinate only after it has moved this far, because the edge forwards
 * each placement to the whole group.
 */
const REPUBLISH_DISTANCE_MS = 10

export class OwnPlacement {
  readonly #config: TopologyConfig
  readonly #slots: Slots
  /** Our latest coordinate, which may be newer than the published one. */
  #coordinate: Coordinate | undefined

  constructor(config: TopologyConfig, slots: Slots) {
    this.#config = config
    this.#slots = slots
  }

  /**
   * Refines our coordinate and decides whether we are a hub. The returned effects send the
   * coordinate to our neighbours, and publish the placement if it has changed noticeably.
   */
  update(): TopologyEffect[] {
    const { settings, random } = this.#config
    const { self, joined, cluster } = this.#slots
    const published = self.placement

    // If clusters have been turned off, we withdraw the placement that we published.
    if (settings.clusters === 'off') {
      return published === undefined ? [] : [{ kind: 'publishPlacement', placement: undefined }]
    }

    const samples = joined.flatMap(({ coordinate, member, roundTripMs }) => {
      const other = coordinate ?? coordinateAt(member.cell)
      return roundTripMs === undefined ? [] : [{ other, roundTripMs }]
    })
    if (samples.length === 0) {
      return []
    }

    const coordinate = refine(this.#coordinate ?? coordinateAt(self.cell), samples, random)
    this.#coordinate = coordinate

    const toNeighbours = joined.map(
      ({ member }): TopologyEffect => ({
        kind: 'send',
        peer: member.peer,
        message: { kind: 'coordinate', coordinate },
      }),
    )

    const isHub = cluster !== undefined && shouldBeHub(self.peer, cluster, settings)
    const loadPercent = isHub ? this.#slots.loadPercent : 0
    const hasMoved =
      published === undefined || movedMs(published.coordinate, coordinate) >= REPUBLISH_DISTANCE_MS
    if (!hasMoved && isHub === published.isHub && loadPercent === published.loadPercent) {
      return toNeighbours
    }

    const placement = {
      coordinate: hasMoved ? coordinate : published.coordinate,
      isHub,
      loadPercent,
    }
    return [...toNeighbours, { kind: 'publishPlacement', placement }]
  }
}
