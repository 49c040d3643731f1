// Tracks the streams of each link, and routes incoming ones to a channel or a feature. Loaded when
// either side opens the first stream.
//
// A *link* is the connection to one endpoint of a peer, such as a browser tab. Each stream has a
// label, which says whether it belongs to the channels or to a feature.
//
// A link is *visible* once the application shares a room with its endpoint. Until then, only
// features use it. The `streamShaper` is an optional feature that limits the streams' bandwidth.

import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { CLOSE_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { ENDED_LINKS_MAX } from '../../../protocol/core/link/limits.ts'
import { lacks } from '../../../protocol/core/room/client/roster.ts'
import type { StreamsMachine } from '../../../protocol/core/streams/machine.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Contact, Fields, Peer } from '../api.ts'
import type { Endpoint, WaypostStream } from '../base/types.ts'
import type { ClientParts } from '../client-parts.ts'
import type { ClientFeatures } from '../extensions.ts'
import type { Links } from '../link/links.ts'
import type { PeerLink } from '../link/peer-link.ts'
import { LinkStreams, type StreamsListener } from '../streams/link-streams.ts'
import type { PeerStream, Remote } from '../streams/stream.ts'
import { admitContent, type MemberGate } from './admit-content.ts'
import { Downloads } from './files/receive.ts'
import { NO_ROOM } from './messages.ts'
import { type IncomingStream, notConnectedError, receiveStream } from './transfers.ts'
import { passToChannel, type StreamChannels } from './waiting-streams.ts'

/** The label of streams that belong to channels. Each feature has a label of its own. */
const CHANNEL_STREAM = 'waypost/channel'

export type StreamHandler = (stream: WaypostStream, from: Endpoint) => void

export interface StreamsOwner {
  readonly parts: ClientParts
  /** The receivers of streams by label. Streams with other labels are refused. */
  readonly streamHandlers: Map<string, StreamHandler>
  readonly links: Links
  readonly features: ClientFeatures | undefined
  readonly channels: StreamChannels<Contact>
  /** The application's rooms, by name. */
  readonly views: ReadonlyMap<
    string,
    MemberGate & { readonly channels: StreamChannels<Peer<Fields>> }
  >
  dropped(reason: DropReason): void
}

export class Streams {
  readonly #owner: StreamsOwner
  readonly #streamsByLink = new Map<PeerLink, LinkStreams>()
  /**
   * When a link ends, its streams fail, but we keep the state machine that numbered them. An
   * endpoint that was merely offline may believe that these streams are still open. If it returns,
   * we need the old stream numbers to tell it which streams are lost.
   */
  readonly #endedMachines = new BoundedMap<string, StreamsMachine>(ENDED_LINKS_MAX)
  readonly #downloads: Downloads

  constructor(owner: StreamsOwner) {
    this.#owner = owner
    const { isPersistent, storage, failures } = owner.parts
    const onFailure = failures.reporter('storing an incomplete file')
    this.#downloads = new Downloads(isPersistent && storage ? { storage, onFailure } : undefined)
  }

  openForChannel(endpoint: Endpoint): PeerStream {
    const link = this.#owner.links.to(endpoint)
    if (link === undefined) {
      throw notConnectedError()
    }

    return this.open(CHANNEL_STREAM, link)
  }

  open(label: string, link: PeerLink): PeerStream {
    link.connect()
    return this.#ensureStreams(link).open(label)
  }

  /** Receives a message of the streams protocol. */
  receive(link: PeerLink, message: Uint8Array): void {
    // The link may have ended while this module was loading. An empty message is a probe, which the
    // link has already acknowledged.
    if (link.isClosed || message.length === 0) {
      return
    }

    this.#countTraffic(link, 'received', message.length)
    this.#ensureStreams(link).receive(message)
  }

  count(link: PeerLink): number {
    return this.#streamsByLink.get(link)?.size ?? 0
  }

  // ---- changes of links, and closing ------------------------------------------------------------

  /** Fails the streams of a link that stays open, but has dropped some of their data. */
  failAll(link: PeerLink): void {
    this.#streamsByLink.get(link)?.failAll()
  }

  /** Fails the link's streams. */
  linkEnded(link: PeerLink): void {
    const machine = this.#streamsByLink.get(link)?.detach()
    this.#streamsByLink.delete(link)

    if (machine !== undefined && link.isVisible) {
      this.#endedMachines.set(machineKey(link), machine)
    }
  }

  /** When an endpoint returns with a new link, notifies it of the streams that it has lost. */
  linkChanged(link: PeerLink): void {
    if (link.isVisible && !link.isClosed && this.#endedMachines.has(machineKey(link))) {
      this.#ensureStreams(link)
    }
  }

  /** Ends the streams of a room. Resolves when all reachable peers have been notified. */
  async closeRoom(room: string): Promise<void> {
    this.#downloads.close(new WaypostError('closed', `the room '${room}' is closed`), room)

    const notifications = [...this.#streamsByLink].map(([link, streams]) => {
      const notified = streams.closeRoom(room)
      return link.isReachable ? notified : undefined
    })
    await Promise.all(notifications)
  }

  /**
   * Ends all streams. Resolves when the peers have been notified, or after a second. Call it before
   * the links close.
   */
  async close(): Promise<void> {
    this.#downloads.close(new WaypostError('closed', 'this Waypost is closed'))

    const reachable = [...this.#streamsByLink].filter(([link]) => link.isReachable)
    const notifications = reachable.map(([, streams]) => streams.shutDown())
    await withDeadline(Promise.all(notifications), CLOSE_TIMEOUT_MS, () => {})

    for (const streams of this.#streamsByLink.values()) {
      streams.close()
    }

    this.#streamsByLink.clear()
  }

  /**
   * Creates the link's streams on first use. If the endpoint had an earlier link, they take over
   * its machine, and notify the endpoint of the streams that it has lost.
   */
  #ensureStreams(link: PeerLink): LinkStreams {
    const existing = this.#streamsByLink.get(link)
    if (existing !== undefined) {
      return existing
    }

    const machine = this.#endedMachines.get(machineKey(link))
    this.#endedMachines.delete(machineKey(link))

    // Both ends compare the same two ids, so exactly one of them uses the even stream numbers.
    const even = this.#owner.parts.identity.connectionId < link.connectionId
    const streams = new LinkStreams({ peer: link.id, even, machine }, this.#createListener(link))
    this.#streamsByLink.set(link, streams)

    if (machine !== undefined) {
      streams.failAll() // The old link could no longer send this notification.
    }

    return streams
  }

  #createListener(link: PeerLink): StreamsListener {
    return {
      send: async (message) => {
        const { length } = message

        // One lost message would corrupt every stream on the link, so these messages never time
        // out. Each stream has its own timeout instead.
        await link.send('streams', message, { timeoutMs: Number.POSITIVE_INFINITY })
        this.#countTraffic(link, 'sent', length)
      },
      requestTurn: (share, bytes) =>
        this.#owner.features?.extensions.streamShaper?.turn(link, share, bytes),
      remote: createRemote(link, this.#owner.links),
      isReachable: () => link.isReachable,
      onStream: (stream) => this.#receiveStream(stream, link),
      dropped: (reason) => this.#owner.dropped(reason),
    }
  }

  #countTraffic(link: PeerLink, direction: 'sent' | 'received', bytes: number): void {
    this.#owner.features?.extensions.streamShaper?.moved(link, direction === 'sent', bytes)
  }

  // ---- routing incoming streams -----------------------------------------------------------------

  /** Passes a stream that the peer has opened to the channels, or to the feature with its label. */
  #receiveStream(stream: PeerStream, from: PeerLink): void {
    if (stream.label === CHANNEL_STREAM) {
      void this.#receiveForChannel(stream, from)
      return
    }

    const handler = this.#owner.streamHandlers.get(stream.label)
    if (handler === undefined) {
      return stream.refuse('unwanted')
    }

    stream.accept()
    handler(stream, from)
  }

  /**
   * Passes an incoming stream to its channel, or refuses it if the sender is not allowed to open
   * it.
   */
  async #receiveForChannel(stream: PeerStream, from: PeerLink): Promise<void> {
    let incoming: IncomingStream

    try {
      incoming = await receiveStream(stream, (offer) =>
        this.#downloads.receiveOffer(stream, from, offer),
      )
    } catch (error) {
      if (error instanceof WaypostError) {
        // The stream failed, and the sender already knows the cause.
        return
      }

      this.#owner.dropped('malformed')
      return stream.refuse('malformed')
    }

    this.#routeToChannel(incoming, from)
  }

  /** Applies the rules of the room that the stream names, or those of the client's own channels. */
  #routeToChannel(incoming: IncomingStream, from: PeerLink): void {
    const { views, links, channels } = this.#owner
    const { stream } = incoming

    // A blocked peer gets the same refusal as a peer that shares no room with us.
    if (links.blocked.has(from.id)) {
      return stream.refuse('not-a-member')
    }

    // A stream can arrive before the room has told the application that its sender has joined.
    // `admitContent` then holds it back until that has happened.
    const view = views.get(incoming.room)
    if (view !== undefined) {
      return admitContent(
        view,
        from,
        (peer) => passToChannel(view.channels, incoming, peer),
        (reason) => stream.refuse(reason === 'not-allowed' ? reason : 'not-a-member'),
      )
    }

    // Refuse it if it names a room that we are not in, or if we share no room with the sender.
    const isForClientChannel = incoming.room === NO_ROOM
    if (!isForClientChannel || !from.isVisible) {
      return stream.refuse('not-a-member')
    }

    // Sending on the client's own channels, outside any room, requires the right `mail`.
    if (lacks(from, DENIED.mail)) {
      return stream.refuse('not-allowed')
    }

    passToChannel(channels, incoming, { id: from.id, userId: from.access?.userId })
  }
}

function machineKey({ id, connectionId }: PeerLink): string {
  return id + connectionId
}

/**
 * Returns the object through which a file transfer watches the endpoint at its other end. A
 * transfer outlives outages, so the object keeps working after `firstLink` has ended.
 */
function createRemote(firstLink: PeerLink, links: Links): Remote {
  // After a long absence, an endpoint returns with a new link.
  let latest = firstLink
  const currentLink = () => {
    latest = links.all.get(firstLink.connectionId) ?? latest
    return latest
  }

  const probe = async () => {
    // An endpoint that is in none of our rooms cannot be probed.
    if (!currentLink().isInRoom) {
      return false
    }

    const sending = currentLink().send('streams', new Uint8Array(), {
      timeoutMs: Number.POSITIVE_INFINITY,
    })
    return sending.then(
      () => true,
      () => false,
    )
  }

  return {
    // A link's `hasLeft` is about the latest departure. We may still share another room.
    hasLeft: () => currentLink().hasLeft && !currentLink().isInRoom,
    probe,
    // All endpoints of the same peer that share a room with us.
    siblings: () =>
      [...links.all.values()].filter(({ id, isInRoom }) => id === firstLink.id && isInRoom),
  }
}
