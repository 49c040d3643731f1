// Manages the direct links of a topic with the option `mesh`. The relay assigns us to groups, from
// which the `connections` feature picks our neighbours in the topic's overlay. That feature is
// loaded only after the welcome, so it does not delay the first message.
//
// Any linked peer that knows the overlay's name can take one of our few links. If the edge requires
// tokens, the name therefore includes the key from the welcome, which only admitted subscribers
// receive. Before such a peer gets any message, the gossip machine also checks its permit.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import {
  decodeFrames,
  encodeFrames,
  type TopicFrame,
} from '../../../protocol/features/topics/frames.ts'
import type { Conduct, GossipInput } from '../../../protocol/features/topics/gossip/types.ts'
import {
  groupCount,
  needsOtherGroups,
  REGROUP_MS,
} from '../../../protocol/features/topics/limits.ts'
import { type BaseWaypost, type Endpoint, type FeatureHost, loadCode } from '../../host/index.ts'
import type { Overlay } from '../connections/index.ts'

export interface NeighbourPorts {
  readonly waypost: BaseWaypost
  /** The overlay's name, which is unique among this client's topics. */
  readonly name: string
  readonly closed: AbortSignal
  dispatch(input: GossipInput): void
  /** Asks the relay to assign us to groups again. It answers with a `groups` frame. */
  requestGroups(): void
  readonly report: FeatureHost['report']
}

interface AssignedGroups {
  /** The group in which we stay. */
  readonly home: string
  /** A group that we only visit, to get links to random peers outside our own. */
  readonly temporary: string
}

/** Our membership in the overlay. The overlay's name includes the edge key that we had then. */
type Membership =
  | { readonly state: 'none' | 'joining' }
  | { readonly state: 'joined'; readonly overlay: Overlay; readonly edgeKey: string }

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
  /** Our groups, and how many groups the topic had when we got them. */
  #assignment: { readonly groups: AssignedGroups; readonly groupCount: number } | undefined
  /** The relay sends the first assignment without being asked. */
  #isAwaitingGroups = true
  #regroupTimer: ReturnType<typeof setTimeout> | undefined
  /** Whether we last told the gossip machine that this device forwards messages for others. */
  #wasForwarder = true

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

  get compressFromBytes(): number | undefined {
    return this.#overlay?.compressFromBytes
  }

  onRelayFrame(frame: TopicFrame): void {
    this.#pollForwarding()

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

    // The number of groups depends on the topic's size.
    if (this.#assignment !== undefined && needsOtherGroups(size, this.#assignment.groupCount)) {
      this.#requestGroupsLater()
    }

    this.#reconcileMembership()
  }

  #onGroups(groups: AssignedGroups): void {
    // Groups that we did not ask for may come from a relay that has just restarted, which
    // undercounts its subscribers until they have all reconnected.
    if (!this.#isAwaitingGroups) {
      return this.#requestGroupsLater()
    }

    this.#isAwaitingGroups = false
    this.#assignment = { groups, groupCount: groupCount(this.#topicSize) }
    this.#reconcileMembership()
    this.#enterGroups()
  }

  /** Asks for new groups after a random delay, so that the subscribers do not all move at once. */
  #requestGroupsLater(): void {
    if (this.#ports.closed.aborted) {
      return
    }

    const request = () => {
      this.#regroupTimer = undefined
      this.#isAwaitingGroups = true
      this.#ports.requestGroups()
    }
    this.#regroupTimer ??= setTimeout(request, REGROUP_MS * (1 + Math.random()))
  }

  /** Sends frames to a neighbour. We recognize our own messages by `ownCertificateId`. */
  send(to: string, frames: readonly TopicFrame[], ownCertificateId: string | undefined): void {
    const endpoint = this.#endpoints.get(to)
    const [first] = frames
    if (endpoint === undefined || first === undefined) {
      return
    }

    // The first frame decides how the whole batch is sent.
    void this.#overlay?.send(
      endpoint,
      encodeFrames(frames),
      chooseSendOptions(first, ownCertificateId),
    )
  }

  /** Tells the overlay how a neighbour has behaved, so that it can replace bad ones. */
  rate(neighbour: string, conduct: Conduct): void {
    const endpoint = this.#endpoints.get(neighbour)
    if (endpoint !== undefined) {
      this.#overlay?.report(endpoint, conduct)
    }
  }

  /** Makes sure that we are in the overlay of the current edge key, if there is a reason to be. */
  #reconcileMembership(): void {
    this.#leaveOutdatedOverlay()

    const hasGroups = this.#assignment !== undefined
    const isAlone = this.#topicSize < 2
    if (this.#membership.state === 'none' && hasGroups && !isAlone && !this.#ports.closed.aborted) {
      void this.#joinOverlay()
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

  async #joinOverlay(): Promise<void> {
    const edgeKey = this.#edgeKey
    this.#membership = { state: 'joining' }

    try {
      this.#membership = { state: 'joined', overlay: await this.#openOverlay(edgeKey), edgeKey }
    } catch (error) {
      // We rely on the relay alone for now, and try again at its next `size` or `groups` frame.
      this.#membership = { state: 'none' }
      this.#ports.report.failure('linking to other subscribers')(error)
      return this.#requestGroupsLater()
    }

    if (this.#ports.closed.aborted) {
      this.#overlay?.leave()
      return
    }

    // The edge's key may have changed while we were joining.
    this.#reconcileMembership()
    this.#enterGroups()
  }

  /** Tells the overlay our groups and the topic's size, so that it starts to open links. */
  #enterGroups(): void {
    const groups = this.#assignment?.groups
    if (this.#overlay === undefined || groups === undefined) {
      return
    }

    // We stay in the home group, and only visit the temporary one to get links to random peers.
    const { home, temporary } = groups
    this.#overlay.setGroups(
      `waypost/group/${home}`,
      temporary === home ? undefined : `waypost/group/${temporary}`,
    )
    this.#overlay.setSize(this.#topicSize)
  }

  async #openOverlay(edgeKey: string): Promise<Overlay> {
    const { joinOverlay } = await loadCode(() => import('../connections/index.ts'))
    const { waypost, name, dispatch, report } = this.#ports

    const isOpenEdge = edgeKey === ''
    const overlayName = isOpenEdge ? name : `${name}/${edgeKey}`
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

        this.#pollForwarding()
        dispatch({ kind: 'frames', from: sender.connectionId, frames })
      },
    })
  }

  #addNeighbour(endpoint: Endpoint): void {
    this.#endpoints.set(endpoint.connectionId, endpoint)
    this.#pollForwarding()
    this.#ports.dispatch({ kind: 'linked', neighbour: endpoint.connectionId, peer: endpoint.id })
  }

  #removeNeighbour(endpoint: Endpoint): void {
    this.#endpoints.delete(endpoint.connectionId)
    this.#pollForwarding()
    this.#ports.dispatch({ kind: 'unlinked', neighbour: endpoint.connectionId })
  }

  /**
   * Tells the gossip machine if this device has started or stopped forwarding, as a hidden tab
   * does. The overlay has no event for that, so we poll it whenever something else happens.
   */
  #pollForwarding(): void {
    // A "relay peer" forwards messages for others. It is unrelated to the topic's relay.
    const isForwarder = this.#overlay?.isRelayPeer
    if (isForwarder !== undefined && isForwarder !== this.#wasForwarder) {
      this.#wasForwarder = isForwarder
      this.#ports.dispatch({ kind: 'forwardingChanged', isForwarder })
    }
  }
}

function chooseSendOptions(
  frame: TopicFrame,
  ownCertificateId: string | undefined,
): { priority: Priority; forOthers: boolean; reliable: boolean } {
  const message = 'message' in frame ? frame.message : undefined
  if (message === undefined) {
    // This is a control frame.
    return { priority: 'high', forOthers: false, reliable: true }
  }

  // The messages of other publishers count towards the overlay's limits on forwarding.
  const forOthers = message.certificateId !== ownCertificateId
  return { priority: message.priority, forOthers, reliable: message.isReliable }
}
