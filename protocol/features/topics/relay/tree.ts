// One relay object's view of its topic's tree: its parent and children, how many subscribers are
// behind each, where a message goes next, and where a new subscriber goes.
//
// The root can have children that are named after regions, and any full object gets numbered
// children, such as `weur.1` and `weur.2` below the region `weur`.
//
// A size is always a number of subscribers. Messages travel along the tree, but also go directly
// from region to region, because a detour through the root could cross an ocean twice.

import { isRegion, milesBetween, type Region } from '../../../core/edge/regions.ts'
import { parentNode, ROOT } from '../address.ts'
import { SMALL_TOPIC_BELOW } from '../limits.ts'
import type { RelaySettings } from './limits.ts'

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
/** Maximum number of numbered children per object, which can make only six concurrent calls. */
const NUMBERED_CHILDREN_MAX = 6
/** Maximum number of regions per topic, counting the one that the root serves itself. */
const REGIONS_MAX = 6
/**
 * A parent stops redirecting subscribers to a child once this fraction of the child's capacity is
 * used. The headroom is needed because the parent's count may be out of date.
 */
const CHILD_FILL = 0.8

/** An object's answer that a new subscriber should connect to another node. */
export interface Redirect {
  /** A child of the answering object, or the root if the subscriber must start again there. */
  readonly node: string
  /**
   * For a child, the number of subscribers outside its subtree. It adds its own to these, to tell
   * the new subscriber the size of the topic.
   */
  readonly outside?: number
}

/** What the placement of a new subscriber depends on. */
export interface PlacementRequest {
  /** The subscriber's region, or an empty string if it is unknown. */
  readonly region: Region | ''
  /** The redirect that has led the subscriber to this object, if there was one. */
  readonly redirect?: Redirect | undefined
}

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

/** Writes the object's row to storage, or deletes it if `stored` is undefined. */
export interface SaveTreeEffect {
  readonly kind: 'saveTree'
  readonly stored: StoredTree | undefined
}

/** The regions of the subscribers that are connected to this object. */
interface LocalRegions {
  /** That of the oldest subscriber, if it is known. */
  readonly firstRegion: Region | undefined
  countInRegion(region: string): number
}

interface Placement {
  readonly redirect: Redirect
  /** True if the child is about to get its first subscriber. */
  readonly isFirstInChild?: boolean
  /** True if the subscriber's region has only now got an object of its own. */
  readonly isNewRegion?: boolean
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
  readonly #settings: RelaySettings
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
  /** Undefined if storage has no row. */
  #stored: StoredTree | undefined

  constructor(node: string, localSize: number, settings: RelaySettings, stored?: StoredTree) {
    this.node = node
    this.#localSize = localSize
    this.#settings = settings
    this.#stored = stored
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
  #childSize(node: string): number {
    return this.#children.get(node)?.size ?? 0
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

      const sizeOutsideChild = topicSize - this.#childSize(node)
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
      const fits = this.#localSize + size <= this.#settings.TOPIC_SOCKETS_MAX * MERGE_FILL
      if (isLeaf && fits && !isRegion(node) && nowMs >= retainedUntilMs) {
        return node
      }
    }

    return undefined
  }

  /**
   * Returns undefined if a new subscriber may join here, and otherwise the node that now expects
   * it.
   */
  placeSubscriber(
    { region, redirect: previousRedirect }: PlacementRequest,
    local: LocalRegions,
    nowMs: number,
  ): Placement | undefined {
    const isFull = this.#localSize >= this.#settings.TOPIC_SOCKETS_MAX

    // Without a redirect, a subscriber reaches a child only because the Worker has cached its node.
    // If we are full or empty by now, it starts again from the root, which keeps the tree shallow.
    const cameFromWorkerCache = this.node !== ROOT && previousRedirect === undefined
    if (cameFromWorkerCache) {
      return isFull || this.#localSize === 0 ? { redirect: { node: ROOT } } : undefined
    }

    const regionalChild =
      region === '' ? undefined : this.#chooseRegionalChild(region, local, isFull)
    const node = regionalChild ?? (isFull ? this.#chooseNumberedChild() : undefined)
    if (node === undefined) {
      return undefined
    }

    const isNewRegion = node === region && !this.#children.has(node)

    // We count the subscriber now, so that messages are forwarded to the child immediately.
    const { size = 0, objects = 1 } = this.#children.get(node) ?? {}
    const retainedUntilMs = nowMs + CHILD_RETENTION_MS
    this.#children.set(node, { size: size + 1, objects, retainedUntilMs })

    // The child adds its own subscribers to this count, to learn the size of the whole topic.
    const outside = this.takeTallyFor(node, nowMs).size
    return { redirect: { node, outside }, isFirstInChild: size === 0, isNewRegion }
  }

  /**
   * Once a topic is no longer small, the root sends subscribers to a child in or near their region.
   * Returns undefined if no regional child is to take this one.
   */
  #chooseRegionalChild(region: Region, local: LocalRegions, isFull: boolean): string | undefined {
    const topicSizeWithApplicant = this.topicSize + 1
    if (this.node !== ROOT || topicSizeWithApplicant < SMALL_TOPIC_BELOW) {
      return undefined
    }

    if (this.#children.has(region)) {
      return region
    }

    // The root runs near its first subscriber, so it serves that subscriber's region itself.
    const rootRegion = local.firstRegion
    const regionSizeWithApplicant = local.countInRegion(region) + 1
    const deservesObject = isFull || regionSizeWithApplicant >= this.#settings.TOPIC_REGION_MIN
    if (region === rootRegion || !deservesObject) {
      return undefined
    }

    const childRegions = this.regions as readonly Region[]
    const regionCountWithRoot = childRegions.length + 1
    if (regionCountWithRoot < REGIONS_MAX) {
      return region
    }

    // The topic has all the regions that it may have, so the subscriber joins the nearest one.
    const candidates = rootRegion === undefined ? childRegions : [rootRegion, ...childRegions]
    const [nearest] = candidates.toSorted(
      (a, b) => milesBetween(region, a) - milesBetween(region, b),
    )
    return nearest === rootRegion ? undefined : nearest
  }

  /**
   * Returns the first child whose subtree has spare capacity. Each level is filled before the next,
   * so the tree stays flat.
   */
  #chooseNumberedChild(): string {
    const names = Array.from({ length: NUMBERED_CHILDREN_MAX }, (_, i) => `${this.node}.${i + 1}`)

    // Prefer existing children, because a new one cannot replay what a subscriber missed while
    // reconnecting.
    const existing = names.filter((name) => this.#children.has(name))
    const unused = names.filter((name) => !this.#children.has(name))
    const candidates = [...existing, ...unused]

    const subscribersPerObject = Math.floor(this.#settings.TOPIC_SOCKETS_MAX * CHILD_FILL)

    // We allow the children another level of descendants only if all are full at the current depth.
    for (let levels = 1; ; levels++) {
      const capacity = countObjectsInFullTree(levels) * subscribersPerObject
      const child = candidates.find((name) => this.#childSize(name) < capacity)
      if (child !== undefined) {
        return child
      }
    }
  }

  // ---- storage ----------------------------------------------------------------------------------

  /**
   * Returns the effect that stores what the object needs after hibernation, unless the stored row
   * is close enough. Writes are billed, so a small change in the number of subscribers causes none.
   */
  updateRow({ isActive }: { readonly isActive: boolean }): SaveTreeEffect | undefined {
    const children = [...this.#children].map(
      ([node, { size, objects }]) => [node, size, objects] as const,
    )

    // A root without children, or a leaf that is idle, has nothing to remember.
    const needsRow = children.length > 0 || (this.#parent !== undefined && isActive)
    const row = needsRow
      ? { children, outside: this.#outsideSize, regions: this.#otherRegions, isActive }
      : undefined
    if (!isOutdated(this.#stored, row)) {
      return undefined
    }

    this.#stored = row
    return { kind: 'saveTree', stored: row }
  }
}

/** Counts the objects in a tree of this depth whose parents all have the most children. */
function countObjectsInFullTree(levels: number): number {
  return levels === 1 ? 1 : 1 + NUMBERED_CHILDREN_MAX * countObjectsInFullTree(levels - 1)
}

function isOutdated(stored: StoredTree | undefined, current: StoredTree | undefined): boolean {
  if (stored === undefined || current === undefined) {
    return stored !== current
  }

  const hasChildChanged = stored.children.some(([storedNode, storedSize]) => {
    const [, size] = current.children.find(([node]) => node === storedNode) ?? []
    return size === undefined || hasDrifted(size, storedSize)
  })

  return (
    stored.isActive !== current.isActive ||
    stored.children.length !== current.children.length ||
    hasChildChanged ||
    hasDrifted(current.outside, stored.outside) ||
    stored.regions.join() !== current.regions.join()
  )
}
