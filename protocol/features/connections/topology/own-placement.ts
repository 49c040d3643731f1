// Maintains this peer's placement, from which the members of its group form clusters (group.ts).
// The topology machine calls `update` in every round.

import type { Coordinate, Placement } from '../frames.ts'
import { coordinateAt, displacementMs, refine } from './coordinates.ts'
import { shouldBeHub } from './group.ts'
import type { Slots } from './slots.ts'
import type { TopologyConfig, TopologyEffect } from './types.ts'

/**
 * A peer publishes a new coordinate only after it has moved this far, because the edge forwards
 * each placement to the whole group.
 */
const REPUBLISH_DISTANCE_MS = 10

export class OwnPlacement {
  readonly #config: TopologyConfig
  /** Our view of the overlay: our own entry among its members, our neighbours and our cluster. */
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
    const { self, neighbours } = this.#slots

    // If clusters have been turned off, we withdraw the placement that we published.
    if (this.#config.settings.clusters === 'off') {
      const isPublished = self.placement !== undefined
      return isPublished ? [{ kind: 'publishPlacement', placement: undefined }] : []
    }

    const coordinate = this.#refineCoordinate()
    if (coordinate === undefined) {
      return []
    }

    const effects: TopologyEffect[] = neighbours.map(({ member }) => ({
      kind: 'send',
      peer: member.peer,
      message: { kind: 'coordinate', coordinate },
    }))

    const placement = this.#placementToPublish(coordinate)
    if (placement !== undefined) {
      effects.push({ kind: 'publishPlacement', placement })
    }

    return effects
  }

  /** Fits our coordinate to the measured round trips. Returns undefined if there are none. */
  #refineCoordinate(): Coordinate | undefined {
    const { self, neighbours } = this.#slots

    // A peer without a coordinate starts at its `cell`, the rough location that the edge reports.
    const samples = neighbours.flatMap((neighbour) => {
      const { roundTripMs } = neighbour
      const other = neighbour.coordinate ?? coordinateAt(neighbour.member.cell)
      return roundTripMs === undefined ? [] : [{ other, roundTripMs }]
    })
    if (samples.length === 0) {
      return undefined
    }

    const start = this.#coordinate ?? coordinateAt(self.cell)
    this.#coordinate = refine(start, samples, this.#config.random)
    return this.#coordinate
  }

  /** Returns undefined if the published placement is still good enough. */
  #placementToPublish(coordinate: Coordinate): Placement | undefined {
    const { self, ownCluster: cluster } = this.#slots
    const isHub = cluster !== undefined && shouldBeHub(self.peer, cluster, this.#config.settings)
    const loadPercent = isHub ? this.#slots.loadPercent : 0

    const published = self.placement
    if (published === undefined) {
      return { coordinate, isHub, loadPercent }
    }

    if (displacementMs(published.coordinate, coordinate) >= REPUBLISH_DISTANCE_MS) {
      return { coordinate, isHub, loadPercent }
    }

    const isUnchanged = isHub === published.isHub && loadPercent === published.loadPercent
    return isUnchanged ? undefined : { coordinate: published.coordinate, isHub, loadPercent }
  }
}
