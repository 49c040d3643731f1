// Carries a room's messages and presence between its members. This is the host of the outbox, the
// inboxes and the keys in protocol/rooms/delivery, whose README defines the terms.
//
// An incoming message takes these steps, whichever way it has come:
//
// 1. The room (app-room.ts) holds it until the edge has listed its sender.
// 2. A frame is checked and decrypted. The sender's presence, if the message has it, is reported.
// 3. The sender's inbox holds it until its turn.
// 4. The room holds it until the application has had the sender's `join`, and then delivers it.

import { BoundedMap } from '../../protocol/core/base/containers/bounded-map.ts'
import { interruptedError, WaypostError } from '../../protocol/core/base/errors.ts'
import * as t from '../../protocol/core/base/formats/basic-codecs.ts'
import { concat } from '../../protocol/core/base/formats/bytes.ts'
import { encodeCbor, tryDecodeCbor } from '../../protocol/core/base/formats/cbor.ts'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { type PresenceUpdate, withPosition } from '../../protocol/core/channels/messages.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { checkCredentials, type Verify } from '../../protocol/core/identity/credentials.ts'
import type { Lane } from '../../protocol/core/link/frames.ts'
import type { Mark } from '../../protocol/core/wire/client-frames.ts'
import { type Rejection, SERVICE_ROOM } from '../../protocol/core/wire/frame-registry.ts'
import type { Departure, KnownMember } from '../../protocol/rooms/client/roster.ts'
import {
  BROADCAST_BODY,
  type Header,
  type Origin,
  type Place,
  publicTag,
  ROOM_CREDENTIALS,
  ROOM_MESSAGE,
  type RoomFrame,
  type RoomMessage,
  type RoomMessageBody,
  readFrame,
  sealFrame,
} from '../../protocol/rooms/delivery/frames.ts'
import { Inbox } from '../../protocol/rooms/delivery/inbox.ts'
import { type KeyUse, RoomKeys } from '../../protocol/rooms/delivery/keys.ts'
import { tickIntervalMs } from '../../protocol/rooms/delivery/limits.ts'
import { Outbox } from '../../protocol/rooms/delivery/outbox.ts'
import type { Fields, Via } from '../core/api.ts'
import { leaseClockMs, nowMs } from '../core/base/clock.ts'
import { setDeadline } from '../core/base/deadline.ts'
import { type Endpoint, endpointKey } from '../core/base/endpoint.ts'
import { oncePerMicrotask } from '../core/base/machine-runner.ts'
import { oncePer } from '../core/base/once-per.ts'
import { fitsRoomPresence } from '../core/base/presence.ts'
import type { IncomingItem } from '../core/channels/admit-content.ts'
import { type ReceivedMessage, readMessage, rejectAndCount } from '../core/channels/messages.ts'
import { type Handling, UNACKNOWLEDGED } from '../core/link/handling.ts'
import { type LinkSendOptions, sendAbortedError } from '../core/link/send-options.ts'
import type { MemberList } from './members.ts'
import type { RoomConnection } from './room-connection.ts'
import type { RoomServices } from './room-services.ts'

/** We remember what this many former members have sent, so that the edge cannot repeat it. */
const FORMER_SENDERS_MAX = 1_000

/**
 * The same for the members of rooms that a client has left, in case it joins them again. This has
 * the number of each one's last broadcast, by `toStayKey`.
 */
const getLastBroadcasts = oncePer(
  (_peering: RoomServices) => new BoundedMap<string, number>(4 * FORMER_SENDERS_MAX),
)

const toStayKey = ({ member, origin }: Sender) => `${endpointKey(member)} ${origin.stay}`

/** If this many of a member's unreliable frames are being opened, further ones are dropped. */
const UNRELIABLE_OPENING_MAX = 32

/** So much of one member's frames is opened at a time. The largest message fits. */
const OPENING_BYTES_MAX = 24 * MIB
const OPENING_OVERHEAD_BYTES = 1_024

/** A search for a key that fails sooner than this was refused, and is not worth repeating. */
const LONG_WAIT_MS = 10_000

export type TimedOptions = LinkSendOptions & { readonly timeoutMs: number }
export type VersionedPresence = Pick<PresenceUpdate, 'version' | 'presence'>

/** What the transport needs from the application's room. app-room.ts describes these members. */
interface TransportRoom {
  readonly name: string
  readonly connection: RoomConnection
  readonly members: MemberList
  isVisible(endpoint: Endpoint): boolean
  admit(item: IncomingItem): void
  deliverAfterJoin(message: ReceivedMessage): void
  reportMissedAfterJoin(from: Endpoint): void
  onPresence(from: Endpoint, update: VersionedPresence, source: 'link' | 'edge'): void
}

export interface ReceivedRoomMessage extends RoomMessage {
  readonly from: Endpoint
  readonly size: number
  readonly via: Via
  readonly handling: Handling
}

/** One stay of a member. It continues if the member times out and then returns. */
interface Sender {
  member: KnownMember
  readonly origin: Origin
  readonly getVerify: () => Promise<Verify | undefined>
  readonly inbox: Inbox<ReceivedMessage>
  /** Its frames that are being opened, and their total size. */
  readonly opening: Set<Promise<unknown>>
  openingBytes: number
  lastUnreliable: number
  /** The presence in the roster that we have read, or are reading. */
  presenceFrame?: Uint8Array | undefined
  isCheckingPresence?: boolean
}

export class RoomTransport {
  readonly #room: TransportRoom
  readonly #peering: RoomServices
  readonly #origin: Origin
  readonly #keys: RoomKeys<KnownMember>
  readonly #outbox: Outbox<KnownMember>
  readonly #reportFailure: (error: unknown) => undefined

  /** By `endpointKey`. */
  readonly #senders = new Map<string, Sender>()
  readonly #formerSenders = new BoundedMap<string, Sender>(FORMER_SENDERS_MAX)
  /** Those whose inbox may be waiting for something. */
  readonly #waiting = new Set<Sender>()
  #ticker: ReturnType<typeof setTimeout> | undefined
  /** How long it last took to check a signature, which shows how busy this device is. */
  #checkMs = 0

  /** What the links are still sending for us, each with its recipient. */
  readonly #linkSends = new Map<Promise<unknown>, Endpoint>()
  /** The messages to one member whose calls have no result yet. */
  readonly #calls = new Set<(error: unknown) => void>()
  #onFlushed: (() => void) | undefined
  #isOnline = false
  #isReceiving = true
  #hasEnded = false

  /** The version of our newest presence that the edge has been given. */
  #publishedVersion = 0

  constructor(room: TransportRoom, peering: RoomServices, stay: number) {
    const { suite, identity, failures } = peering.parts
    const { connection } = room

    this.#room = room
    this.#peering = peering
    this.#origin = { room: room.name, session: identity.session, stay }
    this.#reportFailure = failures.reporter('encrypting a message')

    this.#keys = new RoomKeys({
      suite,
      random: Math.random,
      connectionId: identity.connectionId,
      nowMs: leaseClockMs,
      sinceMs: () => connection.machine.welcome?.sinceMs ?? 0,
      isReachable: (member) => room.members.isReachable(member),
      send: (member, message) => this.#sendService(member, message),
      onWaiting: () => this.#keepTicking(),
    })

    this.#outbox = new Outbox<KnownMember>({
      random: Math.random,
      roster: this.#keys,
      edgeTimeMs: () => connection.machine.edgeTimeMs(nowMs()),
      wantsRedundancy: () => peering.links.settings.redundancy !== 'off',
      seal: (kind, place, body) =>
        kind === 'broadcast'
          ? this.#sealWithKey('messages', { kind, ...place }, body as Uint8Array)
          : sealFrame(identity.connectionKey, this.#origin, { kind, ...place }),
      findOwnWay: (member) => this.#findOwnWay(member),
      isReachable: (member) => room.members.isReachable(member),
      sendFrame: (member, frame, how) => {
        const body = { kind: 'frame', frame } as const

        return how === 'asked'
          ? this.#sendByLink(member, 'service', this.#encodeService(body), { share: 'live' })
          : this.#sendByLink(member, 'broadcasts', this.#encode(body), how)
      },
      append: (mark, payload) => void this.#append(mark, payload),
      onProgress: () => this.#finishFlushIfDone(),
    })
  }

  // ---- members and the edge ---------------------------------------------------------------------

  /** Call this when a member has arrived, and when it is blocked or unblocked. */
  addMember(member: KnownMember): void {
    const credentials = t.tryDecode(ROOM_CREDENTIALS, member.credentials)
    if (credentials === undefined) {
      return // A guest takes no part in broadcasts and presence.
    }

    if (!this.#keys.has(member)) {
      this.#keys.add(member)
      this.#outbox.addMember(member)
      this.#addSender(member, credentials)
      this.#renewOwnKeySoon()

      if (this.#isOnline && this.#isReceiving && this.#keys.isParentOf(member)) {
        // Its card is on the way, so the link need not ask for it.
        this.#peering.links.findByEndpoint(member)?.reportKeys()
        this.#keys.offerTo(member)
      }
    }

    // The application needs the member's presence again, even if it has not changed.
    const sender = this.#findSender(member) as Sender
    sender.presenceFrame = undefined

    this.onListed(member)
  }

  /**
   * Call this when the edge has listed a member again, which may tell of broadcasts that we lack.
   */
  onListed(member: KnownMember): void {
    this.#keys.see(member.sinceMs)

    // The edge's word can make us ask for a broadcast, but only the sender's can make us skip one.
    const sender = this.#findSender(member)
    if (sender !== undefined && this.#isForUs(sender, member.mark)) {
      sender.inbox.learn(member.mark, true)
      this.#watch(sender)
    }
  }

  /** `atMs` is the edge's time of the departure, or 0. */
  removeMember(member: KnownMember, departure: Departure, atMs: number): void {
    // When our own connection ends, all members depart. That is no reason for our sends to succeed
    // in an empty room, or to fail for any other reason than `end` will give.
    if (this.#room.connection.machine.state !== 'ended') {
      this.#outbox.removeMember(member)
    }

    // Even a guest may have a key, from an earlier stay as a member.
    const isBanned = departure === 'revoked'
    const wasHolder = this.#keys.has(member)
    if (wasHolder || (isBanned && atMs > 0)) {
      this.#keys.remove(wasHolder ? member : undefined, atMs, { isBanned })
      this.#renewOwnKeySoon()
    }

    const sender = this.#findSender(member)
    if (sender !== undefined) {
      this.onListed(member)
      this.#senders.delete(endpointKey(member))
      this.#formerSenders.set(endpointKey(member), sender)

      // It has not returned after a restart, so the edge has lost whatever it logged last.
      if (member.attendance === 'missing' && departure === 'timeout') {
        this.#room.reportMissedAfterJoin(sender.member)
      }
    }

    this.#finishFlushIfDone()
  }

  /** Someone who had left already has been banned. */
  onRevoked(atMs: number): void {
    this.#keys.remove(undefined, atMs, { isBanned: true })
  }

  /** Call this with true after entering the room, and after the edge has dropped a message. */
  setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline
    this.#keys.onEntered()

    // The edge makes us reconnect when our right to send changes, and would refuse what is waiting.
    try {
      this.#room.connection.machine.roster.requireRight(this.#peering.parts.identity, 'send')
    } catch (error) {
      this.#outbox.close(interruptedError(error as WaypostError))
    }

    this.#outbox.setOnline(isOnline)
    this.#renewOwnKeySoon()
  }

  onAppended(number: number): void {
    this.#outbox.onAppended(number)
  }

  /** Called when the way to a member has changed. */
  readonly reroute = oncePerMicrotask(() => this.#outbox.reroute())

  /** A member that loses its socket should have our key already, in case we leave meanwhile. */
  readonly #renewOwnKeySoon = oncePerMicrotask(() => {
    if (this.#isOnline && this.#isReceiving && this.#keys.isSmall) {
      this.#keys.ensureOwnKey().catch(this.#reportFailure)
    }
  })

  #addSender(member: KnownMember, { endpoint, stay }: t.Infer<typeof ROOM_CREDENTIALS>): void {
    const key = endpointKey(member)
    const former = this.#formerSenders.get(key)

    // Only a hostile edge lists an earlier stay again, whose frames then fail their check.
    if (former !== undefined && former.origin.stay >= stay) {
      former.member = member
      this.#formerSenders.delete(key)
      this.#senders.set(key, former)
      return
    }

    // What its earlier stay has sent comes first, so no frame of this one is opened until then.
    const finished = former && Promise.allSettled(former.opening).then(() => former.inbox.giveUp())
    const getVerify = lazy(async () => {
      await finished
      return checkCredentials(this.#peering.parts.suite, member, endpoint)
    })

    const sender: Sender = {
      member,
      origin: { room: this.#room.name, session: member.session, stay },
      getVerify,
      opening: new Set(),
      openingBytes: 0,
      lastUnreliable: 0,
      inbox: new Inbox<ReceivedMessage>({
        backlog: this.#peering.links.backlog,
        deliver: (message) => this.#room.deliverAfterJoin(message),
        discard: (message, reason) =>
          reason === 'repeat'
            ? message.handling.finish()
            : rejectAndCount(this.#peering, message, 'not-in-room'),
        ask: (question) => void this.#sendService(sender.member, question),
        missed: () => this.#room.reportMissedAfterJoin(sender.member),
      }),
    }

    this.#formerSenders.delete(key)
    this.#senders.set(key, sender)

    const number = getLastBroadcasts(this.#peering).get(toStayKey(sender)) ?? 0
    sender.inbox.learn({ number, seenAtMs: 0 }, false)
  }

  /** Also finds a member that has left. */
  #findSender(endpoint: Endpoint): Sender | undefined {
    const key = endpointKey(endpoint)
    return this.#senders.get(key) ?? this.#formerSenders.get(key)
  }

  #isForUs({ member }: Sender, { seenAtMs }: Mark): boolean {
    return seenAtMs >= this.#room.connection.machine.firstSinceMs && this.#room.isVisible(member)
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Resolves when the edge or the members have the message, or at once if nobody else is here. */
  broadcast(message: Uint8Array, options: TimedOptions): Promise<Via> {
    // The call can end before every member has the message, and we then keep trying for the others.
    const { priority = 'normal' } = options
    const timeoutMs = Math.max(this.#peering.links.settings.messageTtlMs, options.timeoutMs)

    const { sending, cancel } = this.#outbox.broadcast(message, { priority, timeoutMs })
    const deadline = Promise.withResolvers<never>()

    const cancelDeadline = this.setSendDeadline(options, (error) => {
      deadline.reject(error)
      cancel?.()
    })

    this.#keepTicking()
    return Promise.race([deadline.promise, sending]).finally(cancelDeadline)
  }

  /** Resolves when the member has the message, which stays in order with our broadcasts. */
  sendTo(member: KnownMember, message: Uint8Array, options: LinkSendOptions): Promise<Via> {
    const { stay } = this.#origin
    const sending = this.#outbox.sendDirected(member, options.priority ?? 'normal', nowMs(), (at) =>
      this.#sendByLink(member, 'messages', withPosition({ ...at, stay }, message), options),
    )

    // The link would keep trying after the room has closed.
    return new Promise<Via>((resolve, reject) => {
      this.#calls.add(reject)
      sending.then(resolve, reject).finally(() => this.#calls.delete(reject))
    })
  }

  /** For replies and presence, which must wait neither for broadcasts nor for a slow listener. */
  sendUnordered(to: Endpoint, message: Uint8Array, options: LinkSendOptions): Promise<Via> {
    return this.#sendByLink(to, 'replies', message, options)
  }

  sendDatagram(to: Endpoint, bytes: Uint8Array): void {
    const link = this.#peering.links.findByEndpoint(to)
    link?.connect()
    link?.sendDatagram(bytes)
  }

  /** Sends an unreliable message to a large room. */
  sendUnreliable(message: Uint8Array): void {
    const header = { kind: 'unreliable', version: this.#peering.nextUpdateNumber() } as const

    this.#sealWithKey('messages', header, message)
      .then((payload) => this.#room.connection.dispatch({ kind: 'broadcast', payload }))
      .catch(this.#reportFailure)
  }

  /** Writes our presence into the edge's roster. */
  publishPresence(version: number, presence: Fields): void {
    const publish = (metadata: Uint8Array) => {
      if (version >= this.#publishedVersion) {
        this.#publishedVersion = version
        this.#room.connection.dispatch({ kind: 'setMetadata', metadata })
      }
    }

    this.#sealWithKey('presence', { kind: 'presence', version }, encodeCbor([presence], 'presence'))
      .then(publish)
      .catch(this.#reportFailure)
  }

  /** Calls `giveUp` when a send times out or is aborted. Returns a function that cancels this. */
  setSendDeadline(options: TimedOptions, giveUp: (error: WaypostError) => void): () => void {
    const { timeoutMs, signal } = options

    return setDeadline(options, (reason) => {
      if (reason === 'aborted') {
        return giveUp(sendAbortedError(signal))
      }

      const isJoined = this.#room.connection.machine.state === 'joined'
      const explanation = isJoined ? '' : ', because the room is offline'
      const problem = `nobody confirmed the message within ${timeoutMs} ms${explanation}; it may still arrive`
      giveUp(new WaypostError(reason, problem))
    })
  }

  async #sealWithKey(
    use: KeyUse,
    fields: ({ kind: 'broadcast' } & Place) | { kind: 'unreliable' | 'presence'; version: number },
    plaintext: Uint8Array,
  ): Promise<Uint8Array> {
    const { suite, identity } = this.#peering.parts
    const key = await this.#keys.forSending(use)
    const header = { ...fields, keyId: key.idBytes, nonce: suite.random(SIZES.nonce) } as Header
    const cipher = key[use] as NonNullable<(typeof key)[KeyUse]>

    return sealFrame(identity.connectionKey, this.#origin, header, { cipher, plaintext })
  }

  async #append(mark: Mark, payload: Uint8Array): Promise<void> {
    const limit = this.#peering.links.settings.shaper?.waitToBroadcast(payload.length)
    if (limit !== undefined) {
      await limit.catch(this.#reportFailure)
    }

    this.#room.connection.dispatch({ kind: 'append', mark, payload })
  }

  #findOwnWay(member: KnownMember) {
    const link = this.#peering.links.findByEndpoint(member)
    if (link?.isDirectAlive) {
      return 'direct'
    }

    link?.connect()
    return this.#room.connection.machine.canReach(member.connectionId) ? undefined : link?.via
  }

  #encode(body: RoomMessageBody): Uint8Array {
    const { room, stay } = this.#origin
    return t.encode(ROOM_MESSAGE, { room, stay, body })
  }

  #encodeService(body: RoomMessageBody): Uint8Array {
    return concat([Uint8Array.of(SERVICE_ROOM), this.#encode(body)])
  }

  /** Resolves to false if it has failed. Whoever needs the message will then ask for it again. */
  #sendService(member: KnownMember, body: RoomMessageBody): Promise<boolean> {
    return this.#sendByLink(member, 'service', this.#encodeService(body), { isAnswer: true }).then(
      () => true,
      () => false,
    )
  }

  #sendByLink(to: Endpoint, lane: Lane, bytes: Uint8Array, options: LinkSendOptions) {
    const link = this.#peering.links.findByEndpoint(to)
    if (link === undefined) {
      return Promise.reject(new WaypostError('peer-unreachable', 'the peer has left'))
    }

    const sending = link.send(lane, bytes, { ...options, room: this.#room.name })
    const onSettled = () => {
      this.#linkSends.delete(sending)
      this.#finishFlushIfDone()
    }

    this.#linkSends.set(sending, to)
    sending.then(onSettled, onSettled)
    return sending
  }

  // ---- receiving over links ---------------------------------------------------------------------

  /** Receives a message of the application that is meant for us alone, or a datagram. */
  receiveMessage(message: ReceivedMessage): void {
    const { endpoint, size, position, handling } = message
    const reject = (reason: Rejection) => rejectAndCount(this.#peering, message, reason)

    this.#whenListed(endpoint, position?.stay, size, reject, () => {
      const presence = message.kind === 'presence' ? message : message.senderPresence
      const sender = this.#findSender(endpoint)
      this.#receivePresence(endpoint, presence, 'link')

      if (message.kind === 'presence') {
        handling.finish()
      } else if (position === undefined) {
        this.#room.deliverAfterJoin(message)
      } else if (sender === undefined || handling === UNACKNOWLEDGED) {
        reject('invalid') // Only the link's window keeps a member from filling its inbox.
      } else {
        sender.inbox.learn(position.mark, this.#isForUs(sender, position.mark))
        sender.inbox.addDirected(position, message, size)
        this.#watch(sender)
      }
    })
  }

  /** Receives a broadcast's frame, or a message about keys or lost broadcasts. */
  receiveRoomMessage({ from, stay, body, size, via, handling }: ReceivedRoomMessage): void {
    const reject = (reason: Rejection) => rejectAndCount(this.#peering, { handling }, reason)

    if (body.kind === 'frame') {
      const receive = () => this.#receiveFrame(from, body.frame, via, handling)
      return this.#whenListed(from, stay, size, reject, receive)
    }

    const answer = () => {
      handling.finish()
      const sender = this.#findSender(from)
      return sender?.origin.stay === stay ? this.#receiveService(sender, body) : undefined
    }

    // We also serve members that are blocked, and go on while we are leaving.
    if (this.#senders.get(endpointKey(from))?.origin.stay === stay) {
      answer()
    } else {
      this.#whenListed(from, stay, size, reject, answer)
    }
  }

  #receiveService(sender: Sender, body: Exclude<RoomMessageBody, { kind: 'frame' }>): void {
    const { member, inbox } = sender

    if (body.kind === 'resend') {
      const answer = this.#outbox.resend(member, body)
      return void (answer && this.#sendService(member, answer))
    }

    if (body.kind === 'gone') {
      return inbox.onGone(body, this.#isForUs(sender, body.mark))
    }

    this.#keys.receive(member, body).catch(this.#reportFailure)
  }

  /** What comes over a link can overtake the edge's news that its sender has joined. */
  #whenListed(
    from: Endpoint,
    stay: number | undefined,
    size: number,
    reject: (reason: Rejection) => void,
    proceed: () => void,
  ): void {
    // This is positive if it is from a later stay than the one that we know.
    const compareStays = () => (stay ?? Number.NaN) - (this.#findSender(from)?.origin.stay ?? 0)

    this.#room.admit({
      from,
      size,
      waitsForJoinEvent: false,
      isOfLaterStay: () => compareStays() > 0,
      proceed: () => (compareStays() < 0 ? reject('not-in-room') : proceed()),
      reject,
    })
  }

  /** We check the size here, because the edge cannot check a presence inside a message. */
  #receivePresence(from: Endpoint, update: VersionedPresence | undefined, source: 'link' | 'edge') {
    if (update === undefined) {
      return
    }

    if (fitsRoomPresence(update.presence)) {
      this.#room.onPresence(from, update, source)
    } else {
      this.#peering.dropped('too-large')
    }
  }

  // ---- receiving frames -------------------------------------------------------------------------

  /** Receives a frame from the log, or an unreliable one that the edge has passed to everyone. */
  receiveFromEdge(member: KnownMember, bytes: Uint8Array): void {
    // A view would keep the whole WebSocket message in memory while the frame waits for its key.
    this.#receiveFrame(member, bytes.slice(), 'relay', UNACKNOWLEDGED)
  }

  #receiveFrame(from: Endpoint, bytes: Uint8Array, via: Via, handling: Handling): void {
    const sender = this.#isReceiving ? this.#findSender(from) : undefined
    const frame = sender && readFrame(sender.origin, bytes)

    if (sender === undefined || frame === undefined || frame.header.kind === 'presence') {
      return rejectAndCount(this.#peering, { handling }, sender ? 'invalid' : 'not-in-room')
    }

    const { header } = frame
    const isOverloaded =
      sender.openingBytes + bytes.length > OPENING_BYTES_MAX ||
      (header.kind === 'unreliable' && sender.opening.size > UNRELIABLE_OPENING_MAX)

    // If we drop a broadcast, we will ask for it again.
    if (isOverloaded) {
      return rejectAndCount(this.#peering, { handling }, 'overloaded')
    }

    const opening =
      'mark' in header
        ? this.#openBroadcast(sender, frame, header, { via, handling })
        : this.#openUnreliable(sender, frame, header.version)

    const opened = opening.catch(this.#reportFailure).then(() => {
      sender.opening.delete(opened)
      sender.openingBytes -= bytes.length + OPENING_OVERHEAD_BYTES
    })

    sender.opening.add(opened)
    sender.openingBytes += bytes.length + OPENING_OVERHEAD_BYTES
  }

  async #openBroadcast(
    sender: Sender,
    frame: RoomFrame,
    place: Place,
    { via, handling }: { via: Via; handling: Handling },
  ): Promise<void> {
    const { inbox, member } = sender
    const { mark, previousSeenAtMs } = place
    const { kind } = frame.header
    let message: ReceivedMessage | undefined

    try {
      if (inbox.has(mark.number)) {
        return
      }

      inbox.opening.add(mark.number)
      if (!(await this.#isSigned(sender, frame))) {
        return
      }

      const previous = { number: mark.number - 1, seenAtMs: previousSeenAtMs }
      inbox.learn(previous, this.#isForUs(sender, previous))
      inbox.learn(mark, this.#isForUs(sender, mark))
      if (inbox.has(mark.number) || kind === 'notice') {
        return
      }

      const plaintext = kind === 'broadcast' ? await this.#decrypt(sender, frame) : undefined
      const body = plaintext && t.tryDecode(BROADCAST_BODY, plaintext)
      if (!this.#isReceiving) {
        return
      }

      if (kind === 'broadcast' && body === undefined && !inbox.has(mark.number)) {
        this.#room.reportMissedAfterJoin(sender.member)
      }

      message = body && this.#readBroadcast(member, body.message, via, handling)
      this.#receivePresence(member, message?.senderPresence, 'edge')

      const ownTags = [inbox.alias, publicTag(this.#origin.session)]
      const fence = body?.fences.find(({ tag }) => ownTags.includes(tag))?.number ?? 0
      inbox.addBroadcast(place, fence, message, plaintext?.length ?? 0)
    } finally {
      inbox.opening.delete(mark.number)
      this.#watch(sender)

      // Its sender must not count on us for a broadcast of which we have no record.
      if (message === undefined && inbox.has(mark.number)) {
        handling.finish()
      } else if (message === undefined) {
        handling.reject(this.#isReceiving ? 'invalid' : 'not-in-room')
      }
    }
  }

  async #openUnreliable(sender: Sender, frame: RoomFrame, version: number): Promise<void> {
    const isWanted = this.#room.isVisible(sender.member) && (await this.#isSigned(sender, frame))
    const plaintext = isWanted ? await this.#decrypt(sender, frame) : undefined
    const message = plaintext && this.#readBroadcast(sender.member, plaintext, 'relay')

    if (message !== undefined && version > sender.lastUnreliable) {
      sender.lastUnreliable = version
      this.#room.deliverAfterJoin(message)
    }
  }

  /** Reads a member's presence in the roster. While one is being checked, only the newest waits. */
  async readPresence(member: KnownMember): Promise<void> {
    const sender = this.#findSender(member)
    if (sender === undefined || sender.isCheckingPresence) {
      return
    }

    sender.isCheckingPresence = true

    while (this.#isReceiving && sender.presenceFrame !== sender.member.metadata) {
      sender.presenceFrame = sender.member.metadata
      const frame = readFrame(sender.origin, sender.presenceFrame)

      // A later presence must not wait for the key of this one, which may never come.
      if (frame?.header.kind === 'presence' && (await this.#isSigned(sender, frame))) {
        this.#openPresence(sender, frame, frame.header.version).catch(this.#reportFailure)
      }
    }

    sender.isCheckingPresence = false
  }

  async #openPresence(sender: Sender, frame: RoomFrame, version: number): Promise<void> {
    const { member, presenceFrame } = sender
    const askedAtMs = nowMs()
    const plaintext = await this.#decrypt(sender, frame)
    const [presence] = plaintext ? tryDecodeCbor(plaintext) : []

    if (typeof presence === 'object' && presence !== null) {
      return this.#receivePresence(member, { version, presence }, 'edge')
    }

    // Nobody could be reached for its key, so we try again.
    const isStillWanted = this.#keys.has(member) && sender.presenceFrame === presenceFrame
    if (isStillWanted && nowMs() > askedAtMs + LONG_WAIT_MS) {
      sender.presenceFrame = undefined
      await this.readPresence(member)
    }
  }

  async #isSigned({ getVerify }: Sender, frame: RoomFrame): Promise<boolean> {
    const verify = await this.#holdWhile(frame, getVerify().catch(this.#reportFailure))
    const startedAtMs = nowMs()
    const isSigned = verify !== undefined && (await frame.verify(verify))
    this.#checkMs = nowMs() - startedAtMs

    if (!isSigned) {
      this.#peering.dropped('signature')
    }

    return isSigned
  }

  async #decrypt({ member }: Sender, frame: RoomFrame): Promise<Uint8Array | undefined> {
    const { header } = frame
    const use = header.kind === 'presence' ? 'presence' : 'messages'
    const mayWait = this.#isReceiving && 'keyId' in header

    const search = mayWait ? this.#keys.find(toBase64url(header.keyId), member, use) : undefined
    const key = search && (await this.#holdWhile(frame, search))
    const plaintext = key?.[use] && (await frame.decrypt(key[use]))

    if (plaintext === undefined) {
      this.#peering.dropped(key ? 'unopened' : 'no-key')
    }

    return plaintext
  }

  /** The frame's sender can prolong this wait, so the frame counts towards the backlog. */
  #holdWhile<Result>({ size }: RoomFrame, waiting: Promise<Result>): Promise<Result | undefined> {
    return this.#peering.links.backlog.waitFor(waiting, size + OPENING_OVERHEAD_BYTES)
  }

  #readBroadcast(from: Endpoint, bytes: Uint8Array, via: Via, handling = UNACKNOWLEDGED) {
    const message = readMessage(from, bytes, via, handling)

    if (message?.kind === 'message' && message.room === this.#room.name) {
      return { ...message, isBroadcast: true }
    }

    this.#peering.dropped('malformed')
    return undefined
  }

  /**
   * Nothing more will come from a member that has departed. Calls `next` once what has come is
   * delivered or reported as missed, unless the member is back by then.
   */
  afterLastFrames(member: KnownMember, next: () => void): void {
    const sender = this.#findSender(member)

    const finish = () => {
      if (sender !== undefined && !this.#keys.has(sender.member) && this.#isReceiving) {
        sender.inbox.giveUp()
      }

      next()
    }

    if (sender?.opening.size) {
      void Promise.allSettled(sender.opening).then(finish)
    } else {
      finish()
    }
  }

  // ---- ticks ------------------------------------------------------------------------------------

  #watch(sender: Sender): void {
    if (this.#isReceiving) {
      this.#waiting.add(sender)
      this.#keepTicking()
    }
  }

  #keepTicking(): void {
    if (!this.#hasEnded) {
      this.#ticker ??= setTimeout(() => this.#tick(), tickIntervalMs(this.#checkMs))
    }
  }

  #tick(): void {
    for (const sender of this.#waiting) {
      const hasLeft = this.#senders.get(endpointKey(sender.member)) !== sender

      if (!sender.inbox.tick(hasLeft)) {
        this.#waiting.delete(sender)
      }
    }

    const areBusy = [this.#keys.tick(), this.#outbox.tick(), this.#waiting.size > 0]
    this.#ticker = undefined

    if (areBusy.includes(true)) {
      this.#keepTicking()
    }

    this.#checkMs /= 2 // It may be out of date.
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** The first step of closing. We go on sending, and answering the members' requests. */
  stopReceiving(): void {
    this.#isReceiving = false
    this.#waiting.clear()
    this.#keys.close()

    for (const sender of [...this.#formerSenders.values(), ...this.#senders.values()]) {
      const { inbox } = sender
      inbox.clear()

      if (inbox.lastAdded > 0) {
        getLastBroadcasts(this.#peering).set(toStayKey(sender), inbox.lastAdded)
      }
    }
  }

  /** Resolves when no member is still owed a message. */
  flush(): Promise<void> {
    return new Promise((resolve) => {
      this.#onFlushed = resolve
      this.#outbox.prepareToClose()
      this.#finishFlushIfDone()
    })
  }

  #finishFlushIfDone(): void {
    if (this.#onFlushed === undefined || !this.#outbox.isIdle) {
      return
    }

    // A link keeps the messages for a member that has left and may return. We do not wait for that.
    if (![...this.#linkSends.values()].some((to) => this.#senders.has(endpointKey(to)))) {
      this.#onFlushed()
    }
  }

  /** Called when the room's socket has closed for good. */
  end(error: WaypostError): void {
    this.#hasEnded = true
    clearTimeout(this.#ticker)
    this.#outbox.close(interruptedError(error))

    for (const reject of this.#calls) {
      reject(interruptedError(error))
    }

    this.#onFlushed?.()
  }
}
