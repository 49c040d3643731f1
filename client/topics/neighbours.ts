// Manages a topic's direct links on behalf of subscription.ts. The subscribers form an *overlay*, a
// mesh in which each is linked to a few neighbours. The topic's relay at the edge assigns each
// subscriber to *groups*, which are hidden rooms, and the `connections` feature picks neighbours
// from those. That feature is loaded only after the relay's `welcome` frame, so it does not delay
// the first message.
//
// Any linked peer that knows the overlay's name can become a neighbour and read the topic. If the
// edge requires tokens, the name therefore includes the key from the welcome, which only admitted
// subscribers receive.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import type { Conduct, GossipInput } from '../../protocol/topics/gossip/types.ts'
import { groupCount, needsOtherGroups, REGROUP_MS } from '../../protocol/topics/groups.ts'
import { joinOverlay, type Overlay } from '../connections/index.ts'
import type { Endpoint, FeatureHost, Waypost } from '../core/index.ts'

export interface NeighbourPorts {
  readonly waypost: Waypost
  /** The overlay's name, which is unique among this client's topics. */
  readonly name: string
  readonly closed: AbortSignal
  dispatch(input: GossipInput): void
  /** Asks the relay to assign us to groups again. It answers with a `groups` frame. */
  requestGroups(): void
  readonly report: FeatureHost['report']
}

type Groups = Extract<TopicFrame, { kind: 'groups' }>

/** Our membership in the overlay. The overlay's name includes the edge key that we had then. */
type Membership =
  | { readonly state: 'none' | 'joining' }
  | { readonly state: 'joined'; readonly overlay: Overlay; readonly edgeKey: string }

const COMPRESS_FROM_BYTES = 512

export class Neighbours {
  readonly #ports: NeighbourPorts
  /** The neighbours that are responding, by connection id. */
  readonly #endpoints = new Map<string, Endpoint>()
  #membership: Membership = { state: 'none' }
  /**
   * The key from the relay's welcome, which is empty on an open edge. When the edge's secret is
   * rotated, this key changes and we join a new overlay.
   */
  #edgeKey = ''
  #topicSize = 0
  /** Our assigned groups, and how many groups the topic had at that time. */
  #groups: (Groups & { readonly groupCount: number }) | undefined
  /** True until the first assignment arrives, and again after we have asked for a new one. */
  #wantsGroups = true
  #regroupTimer: ReturnType<typeof setTimeout> | undefined
  /** Whether we last told the gossip machine that this device forwards messages for others. */
  #isForwarder = true

  constructor(ports: NeighbourPorts) {
    this.#ports = ports
    ports.closed.addEventListener('abort', () => {
      clearTimeout(this.#regroupTimer)
      this.#overlay?.leave()
    })
  }

  get #overlay(): Overlay | undefined {
    return this.#membership.state === 'joined' ? this.#membership.overlay : undefined
  }

  get endpoints(): Endpoint[] {
    return [...this.#endpoints.values()]
  }

  get compressFromBytes(): number {
    return this.#overlay?.compressFromBytes ?? COMPRESS_FROM_BYTES
  }

  onRelayFrame(frame: TopicFrame): void {
    this.#updateForwarding()

    switch (frame.kind) {
      case 'welcome':
        this.#edgeKey = toBase64url(frame.edgeKey)
        return
      case 'size':
        return this.#onSize(frame.size)
      case 'groups':
        return this.#onGroups(frame)
    }
  }

  #onSize(size: number): void {
    this.#topicSize = size
    this.#overlay?.setSize(size)

    if (this.#groups !== undefined && needsOtherGroups(size, this.#groups.groupCount)) {
      this.#regroupLater()
    }

    this.#leaveOutdatedOverlay()

    if (this.#overlay === undefined) {
      void this.#joinOverlay()
    }
  }

  #onGroups(groups: Groups): void {
    // We did not ask for these groups. They may come from a relay that has just restarted, which
    // undercounts its subscribers until they have all reconnected. We therefore keep our current
    // groups, and ask for new ones later.
    if (!this.#wantsGroups) {
      return this.#regroupLater()
    }

    this.#wantsGroups = false
    this.#groups = { ...groups, groupCount: groupCount(this.#topicSize) }
    this.#leaveOutdatedOverlay()

    if (this.#overlay === undefined) {
      void this.#joinOverlay()
    } else {
      this.#enterGroups()
    }
  }

  /**
   * Sends frames to a neighbour. `ownSession` is the id of the key with which we sign. Messages
   * with any other id are forwarded for others, and count towards the forwarding limits.
   */
  send(to: string, frames: readonly TopicFrame[], ownSession: string | undefined): void {
    const endpoint = this.#endpoints.get(to)
    const [first] = frames
    if (endpoint === undefined || first === undefined) {
      return
    }

    // The first frame decides how the batch is sent. Control frames are reliable and of high
    // priority.
    const message = 'message' in first ? first.message : undefined
    const priority: Priority = message?.priority ?? 'high'
    const forOthers = message !== undefined && message.session !== ownSession
    void this.#overlay?.send(endpoint, encodeFrames(frames), {
      priority,
      forOthers,
      reliable: message?.isReliable ?? true,
    })
  }

  report(neighbour: string, conduct: Conduct): void {
    const endpoint = this.#endpoints.get(neighbour)
    if (endpoint !== undefined) {
      this.#overlay?.report(endpoint, conduct)
    }
  }

  /** If the edge's key has changed, so has the overlay's name, and we leave the old overlay. */
  #leaveOutdatedOverlay(): void {
    const membership = this.#membership
    if (membership.state !== 'joined' || membership.edgeKey === this.#edgeKey) {
      return
    }

    membership.overlay.leave()
    this.#membership = { state: 'none' }

    for (const endpoint of this.#endpoints.values()) {
      this.#removeNeighbour(endpoint)
    }
  }

  /** Joins the overlay once we have been assigned to groups, unless we are the only subscriber. */
  async #joinOverlay(): Promise<void> {
    const isAlone = this.#topicSize < 2
    const isJoining = this.#membership.state === 'joining'
    if (isJoining || this.#groups === undefined || isAlone || this.#ports.closed.aborted) {
      return
    }

    const edgeKey = this.#edgeKey
    this.#membership = { state: 'joining' }

    try {
      this.#membership = { state: 'joined', overlay: await this.#openOverlay(), edgeKey }
    } catch (error) {
      // We rely on the relay alone for now, and try again at its next `size` or `groups` frame.
      this.#membership = { state: 'none' }
      this.#ports.report.failure('linking to other subscribers')(error)
      return this.#regroupLater()
    }

    if (this.#ports.closed.aborted) {
      this.#overlay?.leave()
    } else {
      this.#enterGroups()
    }
  }

  /** Tells the overlay our groups and the topic's size, so that it starts to open links. */
  #enterGroups(): void {
    if (this.#overlay === undefined || this.#groups === undefined) {
      return
    }

    // We stay in the home group, and visit the temporary one to get links to random peers.
    const { home, temporary } = this.#groups
    this.#overlay.setGroups(
      `waypost/group/${home}`,
      temporary === home ? undefined : `waypost/group/${temporary}`,
    )
    this.#overlay.setSize(this.#topicSize)
  }

  #openOverlay(): Promise<Overlay> {
    const { waypost, name, dispatch, report } = this.#ports

    const isOpenEdge = this.#edgeKey === ''
    const overlayName = isOpenEdge ? name : `${name}/${this.#edgeKey}`
    return joinOverlay(waypost, overlayName, {
      neighbour: (endpoint, isNeighbour) =>
        isNeighbour ? this.#addNeighbour(endpoint) : this.#removeNeighbour(endpoint),
      // Stop using an unresponsive neighbour, so that nothing queues up for it. If it recovers,
      // both sides catch up.
      suspected: (endpoint) => this.#removeNeighbour(endpoint),
      recovered: (endpoint) => this.#addNeighbour(endpoint),
      message: (sender, bytes) => {
        const frames = decodeFrames(bytes)
        if (frames === undefined) {
          return report.dropped('malformed')
        }

        this.#updateForwarding()
        dispatch({ kind: 'frames', from: sender.connectionId, frames })
      },
    })
  }

  #addNeighbour(endpoint: Endpoint): void {
    this.#endpoints.set(endpoint.connectionId, endpoint)
    this.#updateForwarding()
    this.#ports.dispatch({ kind: 'linked', neighbour: endpoint.connectionId, peer: endpoint.id })
  }

  #removeNeighbour(endpoint: Endpoint): void {
    this.#endpoints.delete(endpoint.connectionId)
    this.#updateForwarding()
    this.#ports.dispatch({ kind: 'unlinked', neighbour: endpoint.connectionId })
  }

  /**
   * Tells the gossip machine if this device has started or stopped forwarding, as a hidden tab
   * does.
   */
  #updateForwarding(): void {
    if (this.#overlay === undefined || this.#overlay.isRelayPeer === this.#isForwarder) {
      return
    }

    this.#isForwarder = this.#overlay.isRelayPeer
    this.#ports.dispatch({ kind: 'forwardingChanged', isForwarder: this.#isForwarder })
  }

  /** Asks for new groups after a random delay, so that the subscribers do not all move at once. */
  #regroupLater(): void {
    if (this.#ports.closed.aborted) {
      return
    }

    const regroup = () => {
      this.#regroupTimer = undefined
      this.#wantsGroups = true
      this.#ports.requestGroups()
    }
    this.#regroupTimer ??= setTimeout(regroup, REGROUP_MS * (1 + Math.random()))
  }
}
