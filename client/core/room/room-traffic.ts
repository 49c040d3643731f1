// The view's way to everything that orders, seals and opens a room's messages. That code
// (traffic-parts.ts) loads while the client's first room is being joined. Until it has arrived,
// calls are queued in order, and a head start sends and delivers the messages of small rooms.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { HeadStart } from '../../../protocol/core/room/delivery/head-start.ts'
import { withPosition } from '../../../protocol/core/room/delivery/messages.ts'
import type { Via } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { loadFailed, loadPersistently } from '../base/lazy-code.ts'
import { report } from '../base/listeners.ts'
import type { ReceivedMessage } from '../channels/messages.ts'
import { type LinkSendOptions, UNACKNOWLEDGED } from '../link/peer-link.ts'
import type { ActiveRoom } from './active-room.ts'
import type { FramesClient } from './room-frames.ts'
import type { Moment } from './room-keys-interface.ts'
import { senderName, sendOverLink, setSendDeadline, type TimedOptions } from './sending.ts'
import type { TrafficListener, TrafficParts } from './traffic-parts.ts'

type Code = typeof import('./traffic-parts.ts')

/**
 * Rooms close after this many failed downloads, which take about a minute. Failures count only
 * while the edge is reachable, because the others may just mean that the device is offline.
 */
const FAILURES_MAX = 30

interface LoaderClient {
  readonly isClosed: boolean
  readonly allRooms: ReadonlySet<unknown>
  readonly parts: FramesClient['parts']
  readonly views: ReadonlyMap<string, { close(sending: undefined, error: WaypostError): unknown }>
}

/** One queue serves all rooms of a client, because a stay continues the numbers of the last one. */
export class TrafficLoader {
  /** Undefined until the queued calls have run. */
  code: Code | undefined
  /** True once we have left a room in which messages were numbered. */
  hasHistory = false
  #queued: ((code: Code) => void)[] = []
  readonly #client: LoaderClient

  constructor(client: LoaderClient) {
    this.#client = client
  }

  run(call: (code: Code) => void): void {
    if (this.code !== undefined) {
      return call(this.code)
    }

    this.#queued.push(call)
    if (this.#queued.length === 1) {
      void this.#load()
    }
  }

  async #load(): Promise<void> {
    let failures = 0
    const failed = (error: WaypostError) => {
      if (this.#client.parts.edges.isOnline && ++failures > FAILURES_MAX) {
        for (const view of this.#client.views.values()) {
          view.close(undefined, error)
        }
      }
      throw error
    }

    const code = await loadPersistently(
      () => import('./traffic-parts.ts').catch(loadFailed).catch(failed),
      // A closing client still needs the code for the last messages of its rooms.
      () => this.#client.isClosed && this.#client.allRooms.size === 0,
    )
    if (code !== undefined) {
      // A call that is added meanwhile is reached by this loop too.
      for (const call of this.#queued) {
        try {
          call(code)
        } catch (error) {
          report(error)
        }
      }
    }

    this.#queued = []
    this.code = code
  }
}

export interface TrafficClient extends FramesClient {
  readonly trafficLoader: TrafficLoader
}

export class RoomTraffic {
  readonly #active: ActiveRoom
  readonly #client: TrafficClient
  readonly #listener: TrafficListener
  #parts: TrafficParts | undefined
  #headStart: HeadStart | undefined
  /** Set while a queued call runs. */
  #queuedAt: Moment | undefined
  /** Rejects each unsettled send that began before the code had loaded. */
  readonly #earlySends = new Set<(error: WaypostError) => void>()

  constructor(active: ActiveRoom, client: TrafficClient, listener: TrafficListener) {
    this.#active = active
    this.#client = client
    this.#listener = listener

    if (this.isLoading && !client.trafficLoader.hasHistory) {
      this.#headStart = new HeadStart(Math.random)
    }

    client.trafficLoader.run((code) => {
      // Whatever is sent or received from here on joins the end of the queue, which is being run.
      this.#headStart = undefined
      this.#parts = code.openTraffic(active, client, listener, () => this.#queuedAt ?? this.#now())
    })
  }

  get isLoading(): boolean {
    return this.#client.trafficLoader.code === undefined
  }

  /** Makes the call at once, or as soon as the code has loaded. */
  run(call: (parts: TrafficParts) => unknown): void {
    const queuedAt = this.isLoading ? this.#now() : undefined
    this.#client.trafficLoader.run(() => {
      this.#queuedAt = queuedAt
      try {
        call(this.#parts as TrafficParts)
      } finally {
        this.#queuedAt = undefined
      }
    })
  }

  #now(): Moment {
    const { log, self } = this.#active.connection.machine
    return { atMs: nowMs(), logId: log.id, self }
  }

  added(member: KnownMember): void {
    const alias = this.#headStart?.added(member.connectionId)
    this.run(({ delivery }) => delivery.added(member, alias))
  }

  removed(member: string, hasTimedOut: boolean): void {
    const hasEnded = this.#active.connection.machine.state === 'ended'
    this.#headStart?.removed(member)
    this.run(({ delivery }) => delivery.removed(member, hasTimedOut, hasEnded))
  }

  setOnline(isOnline: boolean): void {
    this.#headStart?.setOnline(isOnline)
    this.run(({ delivery }) => delivery.setOnline(isOnline))
  }

  /** Sends a reliable message to one member, or without `to` to everyone. */
  send(data: Uint8Array, options: TimedOptions, to?: string): Promise<Via> {
    if (!this.isLoading) {
      return (this.#parts as TrafficParts).delivery.send(data, options, to)
    }

    const { promise, resolve, reject } = Promise.withResolvers<Via>()
    const copies = this.#sendAhead(data, options, to)
    if (copies !== undefined) {
      // We cannot log the message yet, so it is safe only when every recipient has it. It is for
      // the outbox to decide what a late or failed copy of a room-wide message means.
      Promise.all(copies.values()).then(
        ([via = 'relay']) => resolve(via),
        (error) => to !== undefined && reject(error),
      )
    }

    this.#earlySends.add(reject)
    this.run(({ delivery }) => {
      if (copies !== undefined || this.#earlySends.has(reject)) {
        delivery.send(data, options, to, copies).then(resolve, reject)
      }
    })

    const cancelDeadline = setSendDeadline(this.#active.connection, options, reject)
    return promise.finally(() => {
      cancelDeadline()
      this.#earlySends.delete(reject)
    })
  }

  /** Returns the outcome for each recipient, or undefined if the message has to wait. */
  #sendAhead(data: Uint8Array, options: TimedOptions, to: string | undefined) {
    const { links } = this.#client
    const { priority = 'normal' } = options
    const positions = this.#headStart?.send(PRIORITIES.indexOf(priority), to)
    if (positions === undefined) {
      return undefined
    }

    const timeoutMs = Math.max(links.settings.messageTtlMs, options.timeoutMs)
    const limits = to === undefined ? { priority, timeoutMs } : options
    const copies = new Map<string, Promise<Via>>()
    for (const [member, position] of positions) {
      const bytes = withPosition(position, data)
      copies.set(member, sendOverLink(links, member, 'control', bytes, limits))
    }
    return copies
  }

  /** The message does not wait for room-wide messages or for a slow listener. */
  sendUnordered(data: Uint8Array, options: LinkSendOptions, to: string): Promise<Via> {
    const sending = sendOverLink(this.#client.links, to, 'replies', data, options)
    this.run(({ delivery }) => delivery.track(sending))
    return sending
  }

  receiveByLink(message: ReceivedMessage): void {
    const { endpoint, position, size, handling } = message
    if (position === undefined) {
      return this.#listener.deliver(message)
    }
    if (handling === UNACKNOWLEDGED) {
      // A datagram counts against no window, so nothing would limit how many wait in the inbox.
      return this.#client.dropped('malformed')
    }

    const isNext = this.#headStart?.receive(senderName(endpoint), position, size)
    this.run(({ delivery }) => delivery.receiveByLink(message, position, isNext))
    if (isNext) {
      this.#listener.deliver(message)
    }
  }

  /** Resolves when every pending send has either been delivered or failed. */
  flush(): Promise<void> {
    return new Promise((resolve) =>
      this.run(({ delivery }) => resolve(delivery.flush(this.isLoading))),
    )
  }

  stopReceiving(): void {
    this.#client.trafficLoader.hasHistory ||= this.#headStart?.hasHistory === true
    this.run(({ delivery }) => delivery.stopReceiving())
  }

  throttled(): void {
    this.run(({ delivery }) => delivery.throttled())
  }

  /** Called when the room's socket has closed permanently. */
  end(error: WaypostError): void {
    this.run(({ delivery }) => delivery.end(error))
    for (const reject of this.#earlySends) {
      reject(error)
    }
  }
}
