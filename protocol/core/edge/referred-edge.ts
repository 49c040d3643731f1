/** An edge that peers named. It is used when no other answers. */
export interface ReferredEdge {
  readonly url: string
  /** Some of the peers that named it, oldest first. */
  readonly referrers: readonly string[]
  readonly referredAtMs: number
}
