// The byte streams of one client, grouped by link. Loaded when either side opens the first stream.
//
// Each stream has a label, which says whether it belongs to the application's channels or to a
// feature. A channel's incoming stream or file waits here until the channel has a listener. The
// optional `streamShaper` limits the bandwidth of all streams.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { WireError } from '../../../protocol/core/base/formats/bytes.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { CLOSE_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { DEPARTED_GRACE_MS, ENDED_LINKS_MAX } from '../../../protocol/core/link/limits.ts'
import type { StreamsMachine } from '../../../protocol/core/streams/machine.ts'
import type { ChannelEvents, Contact, Fields, RoomPeer } from '../api.ts'
import type { Endpoint } from '../base/endpoint.ts'
import type { Listeners } from '../base/listeners.ts'
import { oncePer } from '../base/once-per.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'
import type { PeerLink } from '../link/peer-link.ts'
import { revokedError, type StreamShaper } from '../link/send-options.ts'
import { ExtraConnections } from '../streams/extra-connections.ts'
import { LinkStreams, type StreamsLink } from '../streams/link-streams.ts'
import { RemoteEndpoint } from '../streams/remote.ts'
import type { PeerStream, WaypostStream } from '../streams/stream.ts'
import { type AdmittingRoom, admitContent } from './admit-content.ts'
import { Downloads } from './files/receive.ts'
import { mayUseClientChannels, NO_ROOM } from './messages.ts'
import { type IncomingStream, notConnectedError, receiveStream } from './transfers.ts'

/** The label of streams that belong to channels. Each feature has a label of its own. */
const CHANNEL_STREAM = 'waypost/channel'

/** What a stream counts towards the backlog until we have its header: its window and objects. */
const NEW_STREAM_BYTES = 32 * KIB

export type StreamHandler = (stream: WaypostStream, from: Endpoint) => void

interface RoomReceiver extends AdmittingRoom {
  readonly channels: StreamChannels<RoomPeer<Fields>>
}

/** What streams need from the client and its peering (../../runtime/peering.ts). */
export interface StreamsClient {
  readonly parts: ClientParts
  readonly links: Links
  readonly channels: StreamChannels<Contact>
  /** Finds a room that the application has joined. */
  findRoom(name: string): RoomReceiver | undefined
  /** The receivers of streams by label. Streams with other labels are refused. */
  readonly streamHandlers: ReadonlyMap<string, StreamHandler>
  dropped(reason: DropReason): void
}

export class ClientStreams {
  readonly #client: StreamsClient
  readonly #streamsByLink = new Map<PeerLink, LinkStreams>()
  readonly #extrasByLink = new Map<PeerLink, ExtraConnections>()
  /**
   * When a link ends, its streams fail, but we keep the state machine that numbered them. An
   * endpoint that was merely offline may believe that these streams are still open. If it returns,
   * we need the old stream numbers to tell it which streams are lost.
   */
  readonly #endedMachines = new BoundedMap<string, StreamsMachine>(ENDED_LINKS_MAX)
  readonly #downloads: Downloads
  /** The grace periods that are running, by link and room (see `onDeparted`). */
  readonly #graceTimers = new Map<PeerLink, Map<string, ReturnType<typeof setTimeout>>>()

  constructor(client: StreamsClient) {
    this.#client = client
    const { isPersistent, storage, failures } = client.parts
    const onFailure = failures.reporter('storing an incomplete file')
    this.#downloads = new Downloads(isPersistent && storage ? { storage, onFailure } : undefined)
  }

  openForChannel(endpoint: Endpoint): PeerStream {
    const link = this.#client.links.findByEndpoint(endpoint)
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

    this.#shaper?.countStreamData(link, 'received', message.length)
    this.#ensureStreams(link).receive(message)
  }

  /** Receives a signal about one of the link's extra connections. */
  receiveSignal(link: PeerLink, signal: Uint8Array): void {
    this.#extrasByLink.get(link)?.receiveSignal(signal)
  }

  count(link: PeerLink): number {
    return this.#streamsByLink.get(link)?.size ?? 0
  }

  // ---- changes of links, and closing ------------------------------------------------------------

  /**
   * Fails the streams on both sides of a link that stays open, but has dropped some of their data.
   */
  failAll(link: PeerLink): void {
    this.#streamsByLink.get(link)?.failAll()
  }

  closeExtraConnections(link: PeerLink): void {
    this.#extrasByLink.get(link)?.close()
  }

  /** Ends the streams of the rooms to which the link's endpoint has lost access. */
  withdraw(link: PeerLink, rooms: readonly string[]): void {
    this.#streamsByLink.get(link)?.withdraw(rooms, revokedError())
  }

  /**
   * On a closed edge, a member's streams end unless it returns within the grace period, even if its
   * link lives on. We might never learn that it has lost its access while it was outside the room.
   */
  onDeparted(member: Endpoint, room: string): void {
    const link = this.#client.links.findByEndpoint(member)
    const isEdgeClosed = member.access !== undefined
    if (link === undefined || !isEdgeClosed || !this.#streamsByLink.has(link)) {
      return
    }

    const timers = this.#graceTimers.get(link) ?? new Map<string, ReturnType<typeof setTimeout>>()
    this.#graceTimers.set(link, timers)

    const timer = setTimeout(() => {
      timers.delete(room)
      this.#withdrawUnlessBack(link, room)
    }, DEPARTED_GRACE_MS)

    clearTimeout(timers.get(room))
    timers.set(room, timer)
  }

  #withdrawUnlessBack(link: PeerLink, room: string): void {
    const members = this.#client.findRoom(room)?.members.current ?? []
    if (members.some(({ connectionId }) => connectionId === link.connectionId)) {
      return
    }

    const rooms = link.hasLostAccess ? [room, NO_ROOM] : [room]
    this.#streamsByLink.get(link)?.withdraw(rooms, notConnectedError())
  }

  /** Fails the link's streams on our side. The peer can learn of that only over a later link. */
  linkEnded(link: PeerLink): void {
    this.closeExtraConnections(link)
    this.#extrasByLink.delete(link)

    const machine = this.#streamsByLink.get(link)?.failAndDetach()
    this.#streamsByLink.delete(link)

    for (const timer of this.#graceTimers.get(link)?.values() ?? []) {
      clearTimeout(timer)
    }

    this.#graceTimers.delete(link)

    // We keep the numbering only for a link that the application may use.
    if (machine !== undefined && link.isVisible) {
      this.#endedMachines.set(machineKey(link), machine)
    }
  }

  pathChanged(link: PeerLink): void {
    if (link.hasLeft && !link.isReachable) {
      this.#streamsByLink.get(link)?.onPeerLeft()
    }

    // An endpoint that returns with a new link is notified of the streams that it has lost.
    const isNewLink = !link.isClosed && !this.#streamsByLink.has(link)
    if (isNewLink && link.isVisible && this.#endedMachines.has(machineKey(link))) {
      this.#startStreams(link)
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
    const notifications = reachable.map(([, streams]) => streams.closeAndFlush())
    await withDeadline(Promise.all(notifications), CLOSE_TIMEOUT_MS, () => {})

    for (const streams of this.#streamsByLink.values()) {
      streams.dispose()
    }

    this.#streamsByLink.clear()
  }

  #ensureStreams(link: PeerLink): LinkStreams {
    return this.#streamsByLink.get(link) ?? this.#startStreams(link)
  }

  /**
   * Sets up a link for streams. If the endpoint had an earlier link, this continues its numbering,
   * and notifies the endpoint of the streams that it has lost.
   */
  #startStreams(link: PeerLink): LinkStreams {
    const machine = this.#endedMachines.get(machineKey(link))
    this.#endedMachines.delete(machineKey(link))

    // Both ends compare the same two ids, so exactly one of them uses the even stream numbers.
    const usesEvenIds = this.#client.parts.identity.connectionId < link.connectionId
    const streams = new LinkStreams({ peer: link.id, usesEvenIds, machine }, this.#adaptLink(link))
    this.#streamsByLink.set(link, streams)

    // The earlier link's streams have already failed here, but that link could not tell the peer.
    if (machine !== undefined) {
      streams.failAll()
    }

    return streams
  }

  #adaptLink(link: PeerLink): StreamsLink {
    const extraConnections = new ExtraConnections(link, {
      wantsMore: () => this.count(link) > 0 && this.#hasRoomForExtraConnection(),
      onEvent: (connection, event) =>
        this.#streamsByLink.get(link)?.onConnection(connection, event),
    })
    this.#extrasByLink.set(link, extraConnections)

    return {
      extraConnections,
      send: async (message, options) => {
        const { length } = message

        // One lost message would corrupt every stream on the link, so these messages never time
        // out. Each stream has its own timeout instead.
        const timeoutMs = Number.POSITIVE_INFINITY
        const via = await link.send('streams', message, { ...options, timeoutMs })
        this.#shaper?.countStreamData(link, 'sent', length)

        return via
      },
      waitForBandwidth: (share, bytes) => this.#shaper?.waitForTurn(link, share, bytes),
      remote: new RemoteEndpoint(link, this.#client.links),
      isReachable: () => link.isReachable,
      onStream: (stream) => this.#receiveStream(stream, link),
      dropped: (reason) => this.#client.dropped(reason),
    }
  }

  #hasRoomForExtraConnection(): boolean {
    const total = [...this.#extrasByLink.values()].reduce((sum, { count }) => sum + count, 0)
    return total < (this.#client.links.direct?.connector.extraConnectionsMax ?? 0)
  }

  get #shaper(): StreamShaper | undefined {
    return this.#client.links.settings.streamShaper
  }

  // ---- incoming streams -------------------------------------------------------------------------

  /** Passes a stream that the peer has opened to the channels, or to the feature with its label. */
  #receiveStream(stream: PeerStream, from: PeerLink): void {
    if (stream.label === CHANNEL_STREAM) {
      void this.#routeToChannel(stream, from)
      return
    }

    const handler = this.#client.streamHandlers.get(stream.label)
    if (handler === undefined) {
      return stream.refuse('unwanted')
    }

    stream.accept()
    handler(stream, from)
  }

  /**
   * Reads the stream's header, and then passes the stream to the channel that it names, or refuses
   * it. The rules are the same as for messages.
   */
  async #routeToChannel(stream: PeerStream, from: PeerLink): Promise<void> {
    const { links, channels } = this.#client
    const readOffer = (offer: unknown) => this.#downloads.receiveOffer(stream, from, offer)
    const giveUp = () => stream.refuse('too-many-waiting')
    let incoming: IncomingStream

    try {
      links.backlog.set(giveUp, NEW_STREAM_BYTES)
      incoming = await receiveStream(stream, readOffer)
    } catch (error) {
      return this.#onHeaderFailure(stream, error)
    } finally {
      links.backlog.set(giveUp, 0)
    }

    // A blocked peer gets the same refusal as a peer that shares no room with us.
    if (links.blocked.has(from.id)) {
      stream.refuse('not-a-member')
    } else if (incoming.room !== NO_ROOM) {
      this.#routeToRoom(incoming, from)
    } else if (!from.isVisible) {
      stream.refuse('not-a-member')
    } else if (!mayUseClientChannels(from)) {
      stream.refuse('not-allowed')
    } else {
      passToChannel(channels, incoming, { id: from.id, userId: from.access?.userId })
    }
  }

  #routeToRoom(incoming: IncomingStream, from: PeerLink): void {
    const { stream } = incoming
    const room = this.#client.findRoom(incoming.room)
    if (room === undefined) {
      return stream.refuse('not-a-member')
    }

    // A stream can arrive before the room has told the application that its sender has joined.
    // `admitContent` then holds it back until that has happened.
    admitContent(
      room,
      from,
      (peer) => passToChannel(room.channels, incoming, peer),
      (reason) => stream.refuse(reason === 'not-allowed' ? reason : 'not-a-member'),
    )
  }

  #onHeaderFailure(stream: PeerStream, error: unknown): void {
    // If the stream itself has failed, its sender already knows the cause.
    if (error instanceof WaypostError) {
      return
    }

    const isPeersFault = error instanceof RangeError || error instanceof WireError
    if (isPeersFault) {
      this.#client.dropped('malformed')
    } else {
      this.#client.parts.failures.reporter('receiving a stream')(error)
    }

    stream.refuse('malformed')
  }
}

function machineKey({ id, connectionId }: PeerLink): string {
  return id + connectionId
}

// ---- streams that wait for a listener -----------------------------------------------------------

/** How many streams and files may wait for a channel's first listener. Further ones are refused. */
const WAITING_PER_CHANNEL_MAX = 16
/** The same for all channels of a room together, because peers can invent channels. */
const WAITING_STREAMS_MAX = 256

/** A stream or a file that is new to the application. Its `kind` is the name of its event. */
type NewStream = Exclude<IncomingStream, { kind: 'resumption' }>

/** The part of `Channels` that incoming streams use. */
interface StreamChannels<From> {
  /** Finds or creates the channel. Returns undefined if the peer may not make us create another. */
  admit(name: string, from: From): StreamChannel<From> | undefined
}

interface StreamChannel<From> {
  readonly listeners: Listeners<ChannelEvents<unknown, unknown, From>>
  watchListeners(callback: () => void): void
}

/** `oncePer` cannot return a generic function, so we state the type of its result ourselves. */
type GetWaitingStreams = <From>(channels: StreamChannels<From>) => WaitingStreams<From>

/** Returns the queue that these channels share, and creates it on first use. */
const getWaitingStreams = oncePer((_channels: object) => new WaitingStreams()) as GetWaitingStreams

/** Passes a stream to the channel that it names. The sender's rights must have been checked. */
function passToChannel<From extends Contact>(
  channels: StreamChannels<From>,
  incoming: IncomingStream,
  from: From,
): void {
  // The stream continues a file that the application has already accepted.
  if (incoming.kind === 'resumption') {
    return incoming.resume()
  }

  const channel = channels.admit(incoming.channel, from)
  if (channel === undefined) {
    return incoming.stream.refuse('too-many-waiting')
  }

  getWaitingStreams(channels).receive({ channel, incoming, from })
}

interface WaitingStream<From> {
  readonly channel: StreamChannel<From>
  readonly incoming: NewStream
  readonly from: From
}

class WaitingStreams<From> {
  readonly #queue: WaitingStream<From>[] = []

  /**
   * Accepts a stream or a file offer, and holds it until the channel has a listener. Flow control
   * limits how much data a waiting stream buffers.
   */
  receive(waiting: WaitingStream<From>): void {
    const { channel, incoming } = waiting

    // Discard cancelled streams first, so that they do not count against the limit.
    this.#deliverOrDiscard()

    const ofChannel = this.#queue.filter((other) => other.channel === channel)
    const isFull =
      ofChannel.length >= WAITING_PER_CHANNEL_MAX || this.#queue.length >= WAITING_STREAMS_MAX
    if (isFull && !channel.listeners.has(incoming.kind)) {
      return incoming.stream.refuse('too-many-waiting')
    }

    incoming.stream.accept()
    channel.watchListeners(() => this.#deliverOrDiscard())
    this.#queue.push(waiting)
    this.#deliverOrDiscard()
  }

  /** Discards the streams that were cancelled, and delivers those that have a listener. */
  #deliverOrDiscard(): void {
    // We take all streams out of the queue first, and put back only those that must wait longer.
    const taken = this.#queue.splice(0)

    for (const waiting of taken) {
      const { channel, incoming, from } = waiting
      const { stream } = incoming
      if (stream.readError !== undefined) {
        stream.reset()
      } else if (!channel.listeners.has(incoming.kind)) {
        this.#queue.push(waiting)
      } else if (incoming.kind === 'file') {
        channel.listeners.emit('file', incoming.file, { from })
      } else {
        channel.listeners.emit('stream', stream, { from })
      }
    }
  }
}
