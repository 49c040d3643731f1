// One Durable Object can serve only so many sockets, so a large topic is distributed by a tree of
// them, called *relay objects*. This is one object's view of that tree: its parent and children,
// how many subscribers are behind each, and where a message goes next.
//
// Each object has a name, its *node*. The root can have children that are named after regions, and
// any object can have numbered children, such as `weur.1` and `weur.2` below the region `weur`.
//
// A *size* is always a number of subscribers. Parents and children tell each other their sizes in
// *tallies*. Messages travel along the tree too, but also go directly from region to region,
// because a detour through the root could cross an ocean twice.

import { isRegion } from '../../core/edge/regions.ts'
import { parentNode, ROOT } from '../address.ts'

/**
 * An object reports its subscriber count when the count has changed by more than this fraction.
 * Calls that carry messages always include the exact count.
 */
const COUNT_DRIFT = 0.1
/**
 * A parent takes over a child's subscribers if the subscribers of both objects would fill at most
 * this fraction of its capacity.
 */
const MERGE_FILL = 0.5
/**
 * After redirecting a subscriber to a child, the parent keeps forwarding to that child for this
 * long, even if the child reports no subscribers.
 */
const CHILD_RETENTION_MS = 10_000
/**
 * An object with subscribers resends its count on the first event after this interval, in case its
 * parent has lost the count.
 */
const COUNT_REPEAT_MS = 60_000

/** The counts that are included in every call and reply between relay objects. */
export interface Tally {
  /**
   * The subscribers on the sender's side of the tree: for a child, those in its subtree, and for a
   * parent, all those outside the child's subtree. Both sides add up to the size of the topic.
   */
  readonly size: number
  /** Number of objects in the sender's subtree, including the sender. */
  readonly objects: number
  /** The regional nodes to which the sender forwards messages directly. */
  readonly regions: readonly string[]
}

/**
 * The single row that a relay object stores. It is written only if the topic has several objects.
 */
export interface StoredTree {
  readonly children: readonly (readonly [node: string, size: number, objects: number])[]
  /** The number of subscribers outside the subtree. */
  readonly outside: number
  /** For a regional node, the other regions. */
  readonly regions: readonly string[]
  /**
   * True if the object has subscribers, or has messages to forward that no caller is waiting for.
   */
  readonly isActive: boolean
}

interface ChildState {
  /** The subscribers and the objects in the subtree of this child. */
  size: number
  objects: number
  /** The child is not forgotten before this time, because a subscriber may be on its way to it. */
  retainedUntilMs: number
}

/**
 * Returns true if a count has changed enough to be reported again. `before` is undefined if the
 * object has hibernated and forgotten what it last reported.
 */
export function hasDrifted(count: number, before: number | undefined): boolean {
  return before === undefined || Math.abs(count - before) > before * COUNT_DRIFT
}

export class Tree {
  readonly node: string
  readonly #socketsMax: number
  readonly #parent: string | undefined
  readonly #children = new Map<string, ChildState>()
  /** The number of subscribers connected to this object. */
  #localSize: number
  /** The number of subscribers outside our subtree, as the parent last reported it. */
  #outsideSize: number
  /** For a regional node, the other regions as the root last listed them. */
  #otherRegions: readonly string[]
  /** For each child, the size that the topic had when we last sent that child a tally. */
  readonly #topicSizeAtLastTally = new Map<string, number>()
  /** The size of our subtree that we last sent to the parent. Hibernation erases it. */
  #sizeSentToParent: number | undefined
  /** When our count is next sent to the parent, even if it has not changed. */
  #repeatAtMs = 0

  constructor(node: string, localSize: number, socketsMax: number, stored?: StoredTree) {
    this.node = node
    this.#localSize = localSize
    this.#socketsMax = socketsMax
    this.#parent = parentNode(node)
    this.#outsideSize = stored?.outside ?? 0
    this.#otherRegions = stored?.regions ?? []

    for (const [child, size, objects] of stored?.children ?? []) {
      this.#children.set(child, { size, objects, retainedUntilMs: 0 })
    }

    // An object without a stored row was empty, so its parent need not be told that again.
    if (this.#parent !== undefined && stored === undefined) {
      this.#sizeSentToParent = 0
    }
  }

  get localSize(): number {
    return this.#localSize
  }

  /** True if our subtree has no subscribers, in which case messages may bypass this object. */
  get isEmpty(): boolean {
    return this.#subtreeSize === 0
  }

  /** True if the topic has another object to which we would forward a subscriber's message. */
  get hasOtherObjects(): boolean {
    return this.#parent !== undefined || this.#children.size > 0
  }

  get topicSize(): number {
    return this.#subtreeSize + this.#outsideSize
  }

  get subtreeObjects(): number {
    let objects = 1
    for (const child of this.#children.values()) {
      objects += child.objects
    }

    return objects
  }

  /** The regional nodes to which we forward messages directly. */
  get regions(): readonly string[] {
    return this.node === ROOT ? [...this.#children.keys()].filter(isRegion) : this.#otherRegions
  }

  get #subtreeSize(): number {
    let size = this.#localSize
    for (const child of this.#children.values()) {
      size += child.size
    }

    return size
  }

  /** The number of subscribers in the subtree of a child. */
  childSize(node: string): number {
    return this.#children.get(node)?.size ?? 0
  }

  hasChild(node: string): boolean {
    return this.#children.has(node)
  }

  #isParentOf(node: string): boolean {
    return parentNode(node) === this.node
  }

  // ---- messages and counts ----------------------------------------------------------------------

  /**
   * Returns the objects to forward a message to. `from` is undefined if one of our own subscribers
   * published it. The sender has already forwarded it to `reachedRegions` itself.
   */
  nextHops(from: string | undefined, reachedRegions: readonly string[]): string[] {
    // A message from our own subtree also goes to the parent, and directly to the other regions.
    const isFromBelow = from === undefined || this.#isParentOf(from)
    const above =
      isFromBelow && this.#parent !== undefined ? [this.#parent, ...this.#otherRegions] : []

    const below = [...this.#children.keys()].filter(
      (child) => child !== from && !reachedRegions.includes(child),
    )

    return [...above, ...below]
  }

  setLocalSize(size: number): void {
    this.#localSize = size
  }

  /** Records the count that our parent has sent along with a redirected subscriber. */
  setOutsideSize(size: number): void {
    this.#outsideSize = size
  }

  /** Returns the parent and the children to which we should send a new tally. */
  nodesNeedingTally(nowMs: number): string[] {
    const { topicSize } = this
    const children = [...this.#children.keys()].filter((child) =>
      hasDrifted(topicSize, this.#topicSizeAtLastTally.get(child)),
    )

    if (this.#parent === undefined) {
      return children
    }

    const subtreeSize = this.#subtreeSize
    const isRepeatDue = subtreeSize > 0 && nowMs >= this.#repeatAtMs
    const isParentDue = isRepeatDue || hasDrifted(subtreeSize, this.#sizeSentToParent)

    return isParentDue ? [this.#parent, ...children] : children
  }

  /** Returns the tally to send to a node, and remembers that it has been sent. */
  takeTallyFor(node: string, nowMs: number): Tally {
    const { topicSize, subtreeObjects: objects, regions } = this

    if (this.#isParentOf(node)) {
      this.#topicSizeAtLastTally.set(node, topicSize)

      const sizeOutsideChild = topicSize - this.childSize(node)
      return { size: sizeOutsideChild, objects, regions }
    }

    if (node === this.#parent) {
      this.#sizeSentToParent = this.#subtreeSize
      this.#repeatAtMs = nowMs + COUNT_REPEAT_MS
    }

    // The node is our parent, or another region.
    return { size: this.#subtreeSize, objects, regions }
  }

  /** Records the counts that the parent or a child has sent. */
  onTallyReceived(node: string, { size, objects, regions }: Tally, nowMs: number): void {
    if (node === this.#parent) {
      this.#outsideSize = size
      if (isRegion(this.node)) {
        this.#otherRegions = regions.filter((region) => region !== this.node)
      }
    } else if (this.#isParentOf(node)) {
      const retainedUntilMs = this.#children.get(node)?.retainedUntilMs ?? 0
      if (size > 0 || nowMs < retainedUntilMs) {
        this.#children.set(node, { size, objects, retainedUntilMs })
      } else {
        this.#children.delete(node)
      }
    }
  }

  /**
   * Called when a call fails. If the call went to the parent, our subscriber count may not have
   * arrived, so we resend it on the next event.
   */
  onCallFailed(node: string): void {
    if (node === this.#parent) {
      this.#repeatAtMs = 0
    }
  }

  // ---- moving subscribers -----------------------------------------------------------------------

  /**
   * Returns a child whose subscribers would fit into this object. Every object costs one request
   * per message, so nearly empty ones are merged.
   */
  childToMerge(nowMs: number): string | undefined {
    for (const [node, { size, objects, retainedUntilMs }] of this.#children) {
      const isLeaf = objects === 1
      const fits = this.#localSize + size <= this.#socketsMax * MERGE_FILL
      if (isLeaf && fits && !isRegion(node) && nowMs >= retainedUntilMs) {
        return node
      }
    }

    return undefined
  }

  /**
   * Counts a subscriber that we are redirecting to a child, so that messages are forwarded there
   * immediately.
   */
  expectSubscriber(node: string, nowMs: number): void {
    const { size = 0, objects = 1 } = this.#children.get(node) ?? {}
    this.#children.set(node, {
      size: size + 1,
      objects,
      retainedUntilMs: nowMs + CHILD_RETENTION_MS,
    })
  }

  // ---- storage ----------------------------------------------------------------------------------

  /** Returns what the object needs after hibernation, or undefined if it needs nothing. */
  toRow({ isActive }: { readonly isActive: boolean }): StoredTree | undefined {
    // A root without children, or a leaf that is idle, has nothing to remember.
    const needsRow = this.#children.size > 0 || (this.#parent !== undefined && isActive)
    if (!needsRow) {
      return undefined
    }

    const children = [...this.#children].map(
      ([node, { size, objects }]) => [node, size, objects] as const,
    )
    return { children, outside: this.#outsideSize, regions: this.#otherRegions, isActive }
  }
}
