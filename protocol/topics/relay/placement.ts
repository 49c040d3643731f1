// Decides where a new subscriber of a topic goes. A large topic is distributed by a tree of Durable
// Objects (tree.ts), each of which is named by its *node*. The Worker offers the subscriber to one
// of them, which either keeps it or redirects it to another.
//
// The root can have one child for each region, whose node is the name of that region. Any full
// object gets *numbered* children, such as `weur.1` and `weur.2` below `weur`.

import { milesBetween, type Region } from '../../core/edge/regions.ts'
import { ROOT } from '../address.ts'
import { SMALL_TOPIC_BELOW } from '../limits.ts'
import type { RelaySettings } from './limits.ts'
import type { Subscribers } from './subscribers.ts'
import type { Tree } from './tree.ts'
import type { Redirect } from './types.ts'

/** Maximum number of numbered children per object, which can make only six concurrent calls. */
const NUMBERED_CHILDREN_MAX = 6
/** Maximum number of regions per topic, counting the one that the root serves itself. */
const REGIONS_MAX = 6
/**
 * A parent stops redirecting subscribers to a child once this fraction of the child's capacity is
 * used. The headroom is needed because the parent's count may be out of date.
 */
const CHILD_FILL = 0.8

/** What the placement of a new subscriber depends on. */
export interface PlacementRequest {
  /** The subscriber's region, or an empty string if it is unknown. */
  readonly region: Region | ''
  /** The redirect that has led the subscriber to this object, if there was one. */
  readonly redirect?: Redirect | undefined
}

interface Ports<Socket> {
  readonly tree: Tree
  readonly settings: RelaySettings
  readonly subscribers: Subscribers<Socket>
  /** Called when a child is about to get its first subscriber. */
  onNewChild(node: string): void
  /** Called when a region gets an object of its own, to which our subscribers from there move. */
  onNewRegion(region: Region): void
}

export class Placement<Socket> {
  readonly #ports: Ports<Socket>

  constructor(ports: Ports<Socket>) {
    this.#ports = ports
  }

  /** Returns undefined if the subscriber may join here, and otherwise the node that expects it. */
  place(
    { region, redirect: previousRedirect }: PlacementRequest,
    nowMs: number,
  ): Redirect | undefined {
    const { tree, onNewChild } = this.#ports

    // Without a redirect, a subscriber reaches a child only because the Worker has cached its node.
    // If we are full or empty by now, it starts again from the root, which keeps the tree shallow.
    const cameFromWorkerCache = tree.node !== ROOT && previousRedirect === undefined
    if (cameFromWorkerCache) {
      return this.#isFull || tree.localSize === 0 ? { node: ROOT } : undefined
    }

    const node = this.#chooseChild(region)
    if (node === undefined) {
      return undefined
    }

    if (tree.childSize(node) === 0) {
      onNewChild(node)
    }

    tree.expectSubscriber(node, nowMs)

    // The child adds its own subscribers to this count, to learn the size of the whole topic.
    const subscribersOutsideChild = tree.takeTallyFor(node, nowMs).size
    return { node, outside: subscribersOutsideChild }
  }

  /** Returns the child that takes a subscriber from this region, or undefined if we keep it. */
  #chooseChild(region: Region | ''): string | undefined {
    const isRegionKnown = region !== ''
    const regionalChild = isRegionKnown ? this.#chooseRegionalChild(region) : undefined
    if (regionalChild !== undefined) {
      return regionalChild
    }

    return this.#isFull ? this.#chooseNumberedChild() : undefined
  }

  get #isFull(): boolean {
    const { tree, settings } = this.#ports
    return tree.localSize >= settings.TOPIC_SOCKETS_MAX
  }

  /**
   * Once a topic is no longer small, the root sends subscribers to a child in or near their region.
   * Returns undefined if no regional child is to take this one.
   */
  #chooseRegionalChild(region: Region): string | undefined {
    const { tree, settings, subscribers, onNewRegion } = this.#ports
    const topicSizeWithApplicant = tree.topicSize + 1
    if (tree.node !== ROOT || topicSizeWithApplicant < SMALL_TOPIC_BELOW) {
      return undefined
    }

    if (tree.hasChild(region)) {
      return region
    }

    // The root runs near its first subscriber, so it serves that subscriber's region itself.
    const [firstSubscriber] = subscribers.all.values()
    const rootRegion = firstSubscriber?.region || undefined
    const regionSizeWithApplicant = subscribers.countInRegion(region) + 1
    const deservesObject = this.#isFull || regionSizeWithApplicant >= settings.TOPIC_REGION_MIN
    if (region === rootRegion || !deservesObject) {
      return undefined
    }

    const childRegions = tree.regions as readonly Region[]
    const regionCountWithRoot = childRegions.length + 1
    if (regionCountWithRoot < REGIONS_MAX) {
      onNewRegion(region)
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
    const { tree, settings } = this.#ports
    const names = Array.from({ length: NUMBERED_CHILDREN_MAX }, (_, i) => `${tree.node}.${i + 1}`)

    // Prefer existing children, because a new one cannot replay what a subscriber missed while
    // reconnecting.
    const existing = names.filter((name) => tree.hasChild(name))
    const unused = names.filter((name) => !tree.hasChild(name))
    const candidates = [...existing, ...unused]

    const subscribersPerObject = Math.floor(settings.TOPIC_SOCKETS_MAX * CHILD_FILL)

    // We allow the children another level of descendants only if all are full at the current depth.
    for (let levels = 1; ; levels++) {
      const capacity = countObjectsInFullTree(levels) * subscribersPerObject
      const child = candidates.find((name) => tree.childSize(name) < capacity)
      if (child !== undefined) {
        return child
      }
    }
  }
}

/** Counts the objects in a tree of this depth whose parents all have the most children. */
function countObjectsInFullTree(levels: number): number {
  return levels === 1 ? 1 : 1 + NUMBERED_CHILDREN_MAX * countObjectsInFullTree(levels - 1)
}
