// Decides where a new subscriber of a topic goes. A large topic is distributed by a tree of Durable
// Objects (tree.ts), each of which is named by its *node*. The Worker offers the subscriber to one
// of them, which either keeps it or redirects it to another.
//
// The root can have one child for each region, whose node is the name of that region.

import type { Region } from '../../core/edge/regions.ts'
import { ROOT } from '../address.ts'
import { SMALL_TOPIC_BELOW } from '../limits.ts'
import type { RelaySettings } from './limits.ts'
import type { Subscribers } from './subscribers.ts'
import type { Tree } from './tree.ts'
import type { NewSubscriber, Redirect } from './types.ts'

export type Applicant = Pick<NewSubscriber, 'region' | 'redirect'>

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
  place({ region, redirect: previousRedirect }: Applicant, nowMs: number): Redirect | undefined {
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

    if (tree.isChildEmpty(node)) {
      onNewChild(node)
    }

    tree.expectSubscriber(node, nowMs)

    // The child adds its own subscribers to this count, to learn the size of the whole topic.
    const subscribersOutsideChild = tree.takeTallyFor(node, nowMs).size
    return { node, outside: subscribersOutsideChild }
  }

  /** Returns the child that takes a subscriber from this region, or undefined if we keep it. */
  #chooseChild(region: Applicant['region']): string | undefined {
    const isRegionKnown = region !== ''
    const regionalChild = isRegionKnown ? this.#chooseRegionalChild(region) : undefined
    if (regionalChild !== undefined) {
      return regionalChild
    }

    return this.#isFull ? this.#ports.tree.childWithCapacity() : undefined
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

    // The root runs near its first subscriber, so it serves that subscriber's region itself. An
    // unknown region is an empty string.
    const [firstSubscriber] = subscribers.all.values()
    const regionSizeWithApplicant = subscribers.countInRegion(region) + 1
    const node = tree.regionFor(region, {
      rootRegion: firstSubscriber?.region || undefined,
      deservesObject: this.#isFull || regionSizeWithApplicant >= settings.TOPIC_REGION_MIN,
    })

    const isNewRegionalChild = node === region && !tree.regions.includes(region)
    if (isNewRegionalChild) {
      onNewRegion(region)
    }

    return node
  }
}
