// The links of a topic. The feature `connections` chooses them in the groups that the relay names.
// Its code loads after the relay's welcome, so the first message does not wait for it.
//
// Any linked peer that knows the name of the overlay can become a neighbour, and read the topic. So on a closed edge that name includes the
// key from the relay's welcome, which only subscribers that the edge has admitted get.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import type { Conduct, GossipInput } from '../../protocol/topics/gossip/types.ts'
import { groupCount, needsOtherGroups, REGROUP_MS } from '../../protocol/topics/groups.ts'
import { joinOverlay, type Overlay } from '../connections/index.ts'
import type { Endpoint, Waypost } from '../core/index.ts'

export interface NeighbourPorts {
  readonly waypost: Waypost
  /** Differs for each topic of the client. */
  readonly name: string
  readonly closed: AbortSignal
  dispatch(input: GossipInput): void
  askForGroups(): void
  dropped(reason: string): void
}

type Groups = Extract<TopicFrame, { kind: 'groups' }>

const COMPRESS_FROM_BYTES = 512

export class Neighbours {
  readonly #ports: NeighbourPorts
  readonly #tabs = new Map<string, Endpoint>()
  #overlay: Overlay | undefined
  /** Empty on an open edge. It changes with the edge's secret, and the overlay changes with it. */
  #edgeKey = ''
  #joinedKey = ''
  #isJoining = false
  #size = 0
  #groups: (Groups & { readonly count: number }) | undefined
  #wantsGroups = true
  #regrouping: ReturnType<typeof setTimeout> | undefined
  #isCarrier = true

  constructor(ports: NeighbourPorts) {
    this.#ports = ports
    ports.closed.addEventListener('abort', () => {
      clearTimeout(this.#regrouping)
      this.#overlay?.leave()
    })
  }

  get compressFromBytes(): number {
    return this.#overlay?.compressFromBytes ?? COMPRESS_FROM_BYTES
  }

  fromRelay(frame: TopicFrame): void {
    this.#updateCarrier()
    if (frame.kind === 'welcome') this.#edgeKey = toBase64url(frame.edgeKey)
    if (frame.kind === 'size') {
      this.#size = frame.size
      this.#overlay?.setSize(frame.size)
      if (this.#groups !== undefined && needsOtherGroups(frame.size, this.#groups.count)) this.#regroupLater()
    } else if (frame.kind === 'groups') {
      // A relay that has restarted counts too few subscribers at first. So we keep our groups for now.
      if (!this.#wantsGroups) return this.#regroupLater()
      this.#wantsGroups = false
      this.#groups = { ...frame, count: groupCount(this.#size) }
    } else return
    void this.#enterGroups(frame.kind === 'groups')
  }

  /** `ownSession` tells our messages from those that we carry. */
  send(to: string, frames: readonly TopicFrame[], ownSession: string | undefined): void {
    const tab = this.#tabs.get(to)
    const [first] = frames
    if (tab === undefined || first === undefined) return
    const message = 'message' in first ? first.message : undefined
    const priority: Priority = message?.priority ?? 'high'
    const forOthers = message !== undefined && message.session !== ownSession
    void this.#overlay?.send(tab, encodeFrames(frames), {
      priority,
      forOthers,
      reliable: message?.isReliable ?? true,
    })
  }

  report(neighbour: string, conduct: Conduct): void {
    const tab = this.#tabs.get(neighbour)
    if (tab !== undefined) this.#overlay?.report(tab, conduct)
  }

  /** A lone subscriber joins no group. The second one brings a new size. */
  async #enterGroups(haveChanged: boolean): Promise<void> {
    if (this.#overlay !== undefined && this.#joinedKey !== this.#edgeKey) {
      this.#overlay.leave()
      this.#overlay = undefined
      for (const tab of this.#tabs.values()) this.#use(tab, false)
    }
    if (this.#overlay === undefined) {
      if (this.#isJoining || this.#groups === undefined || this.#size < 2 || this.#ports.closed.aborted)
        return
      this.#isJoining = true
      this.#overlay = await this.#join().catch(() => {
        // The code did not load. The relay alone delivers until the answer to `wantGroups` makes us try again.
        this.#ports.dropped('links-unavailable')
        this.#regroupLater()
        return undefined
      })
      this.#isJoining = false
      if (this.#ports.closed.aborted) return this.#overlay?.leave()
    } else if (!haveChanged) return
    const { home, visit } = this.#groups as Groups
    this.#overlay?.setGroups(`waypost/group/${home}`, visit === home ? undefined : `waypost/group/${visit}`)
    this.#overlay?.setSize(this.#size)
  }

  #join(): Promise<Overlay> {
    const { waypost, name, dispatch, dropped } = this.#ports
    this.#joinedKey = this.#edgeKey
    return joinOverlay(waypost, name + (this.#edgeKey && `/${this.#edgeKey}`), {
      neighbour: (tab, isNeighbour) => this.#use(tab, isNeighbour),
      // No message queues for a silent neighbour, and no sender waits for it. If it recovers, both sides catch up.
      suspected: (tab) => this.#use(tab, false),
      recovered: (tab) => this.#use(tab, true),
      message: ({ connectionId: from }, bytes) => {
        const frames = decodeFrames(bytes)
        if (frames === undefined) return dropped('malformed')
        this.#updateCarrier()
        dispatch({ kind: 'frames', from, frames })
      },
    })
  }

  #use(tab: Endpoint, isUsed: boolean): void {
    const neighbour = tab.connectionId
    if (isUsed) this.#tabs.set(neighbour, tab)
    else this.#tabs.delete(neighbour)
    this.#updateCarrier()
    this.#ports.dispatch(
      isUsed ? { kind: 'linked', neighbour, peer: tab.id } : { kind: 'unlinked', neighbour },
    )
  }

  #updateCarrier(): void {
    if (this.#overlay === undefined || this.#overlay.isCarrier === this.#isCarrier) return
    this.#isCarrier = this.#overlay.isCarrier
    this.#ports.dispatch({ kind: 'carrier', isCarrier: this.#isCarrier })
  }

  #regroupLater(): void {
    if (this.#ports.closed.aborted) return
    this.#regrouping ??= setTimeout(
      () => {
        this.#regrouping = undefined
        this.#wantsGroups = true
        this.#ports.askForGroups()
      },
      REGROUP_MS * (1 + Math.random()),
    )
  }
}
