// The messages between the page and the worker that computes the layout.

/** Refers to peers by index. The resulting positions have the same order. */
export interface LayoutTask {
  /** The peer ids. Peers from the previous task keep their positions. */
  readonly ids: readonly string[]
  /** The indexes of each peer's rooms. */
  readonly rooms: readonly (readonly number[])[]
  readonly roomIds: readonly string[]
  /** A flat list of pairs of peer indexes. */
  readonly links: Uint32Array
  /** Skips the animation, and sends only the final positions. */
  readonly skipAnimation: boolean
}

export interface LayoutUpdate {
  /** Identifies the task, so that the page can ignore results of older ones. */
  readonly task: number
  /** The x and y coordinates of each peer, interleaved. */
  readonly positions: Float32Array
  /** True once the layout has stopped changing. */
  readonly settled: boolean
}
