// Chooses the shape of an overlay. In a small one everyone links to everyone (`complete`), and in a
// medium one to a few neighbours (`regular`). A large one is a `star` around supernodes if enough
// peers are stable, and otherwise `random`.

import { MINUTE_MS } from '../../core/base/units.ts'
import type { Shape } from './types.ts'

/** The sizes at which a growing overlay changes its shape. */
const REGULAR_SIZE_MIN = 10
const LARGE_SIZE_MIN = 100
/**
 * A shrinking overlay returns to its previous shape when its size falls to this fraction of the
 * threshold.
 */
const SHRINK_FRACTION = 0.8
const SHAPE_DELAY_MS = MINUTE_MS

/**
 * Chooses an overlay's shape from its size. Hysteresis and a delay prevent the mesh from being
 * rebuilt repeatedly while the size hovers around a threshold.
 */
export class ShapeChoice {
  #shape: Shape | undefined
  #changeAtMs: number | undefined

  /** Undefined until the first `update`. */
  get shape(): Shape | undefined {
    return this.#shape
  }

  get wakeAtMs(): number | undefined {
    return this.#changeAtMs
  }

  /** Returns the shape that applies from now on. */
  update(size: number, isStable: boolean, nowMs: number): Shape {
    const fitting = this.#fittingShape(size, isStable)

    // The first shape applies at once. A later change must stay due for `SHAPE_DELAY_MS`.
    if (this.#shape !== undefined && this.#shape !== fitting) {
      this.#changeAtMs ??= nowMs + SHAPE_DELAY_MS
      if (nowMs < this.#changeAtMs) {
        return this.#shape
      }
    }

    this.#shape = fitting
    this.#changeAtMs = undefined
    return fitting
  }

  #fittingShape(size: number, isStable: boolean): Shape {
    const reaches = (threshold: number, wasAbove: boolean) =>
      wasAbove ? size > threshold * SHRINK_FRACTION : size >= threshold

    const wasLarge = this.#shape === 'star' || this.#shape === 'random'
    if (reaches(LARGE_SIZE_MIN, wasLarge)) {
      return isStable ? 'star' : 'random'
    }

    const wasAtLeastRegular = wasLarge || this.#shape === 'regular'
    return reaches(REGULAR_SIZE_MIN, wasAtLeastRegular) ? 'regular' : 'complete'
  }
}
