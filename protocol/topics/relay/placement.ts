// Decides where a new subscriber of a topic goes. A large topic is distributed by a tree of Durable
// Objects (tree.ts), each of which is named by its *node*. The Worker offers the subscriber to one
// of them, which either keeps it or redirects it to another.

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

    const isRegionKnown = region !== ''
    const regionalNode = isRegionKnown ? this.#placeInRegion(region) : undefined
    const node = regionalNode ?? (this.#isFull ? tree.childWithCapacity() : undefined)
    if (node === undefined) {
      return undefined
    }

    if (tree.isChildEmpty(node)) {
      onNewChild(node)
    }

    tree.expectSubscriber(node, nowMs)
    return { node, outside: tree.takeTallyFor(node, nowMs).size }
  }

  get #isFull(): boolean {
    const { tree, settings } = this.#ports
    return tree.localSize >= settings.TOPIC_SOCKETS_MAX
  }

  /** Once a topic is no longer small, the root sends subscribers to an object in their region. */
  #placeInRegion(region: Region): string | undefined {
    const { tree, settings, subscribers, onNewRegion } = this.#ports
    if (tree.node !== ROOT || tree.topicSize + 1 < SMALL_TOPIC_BELOW) {
      return undefined
    }

    // The root runs near its first subscriber, so it serves that subscriber's region itself. An
    // unknown region is an empty string.
    const [firstSubscriber] = subscribers.all.values()
    const regionSize = subscribers.countInRegion(region) + 1
    const node = tree.regionFor(region, {
      rootRegion: firstSubscriber?.region || undefined,
      deservesObject: this.#isFull || regionSize >= settings.TOPIC_REGION_MIN,
    })

    if (node === region && !tree.regions.includes(region)) {
      onNewRegion(region)
    }

    return node
  }
}
