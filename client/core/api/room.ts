// A room as applications see it: its members, their presence, and the channels between them.

import { BROADCAST_BYTES_MAX } from '../../../protocol/core/crypto/broadcast/limits.ts'
import type { DropReason } from '../../../protocol/core/drops.ts'
import { WaypostError } from '../../../protocol/core/errors.ts'
import { DEPARTED_GRACE_MS, STRANGER_WAITS_MS } from '../../../protocol/core/link/limits.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/negotiation/limits.ts'
import type { KnownMember } from '../../../protocol/core/room-client/roster.ts'
import { lacks } from '../../../protocol/core/room-client/roster.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { ClientParts } from '../client-parts.ts'
import type { ClientFeatures } from '../features/feature-host.ts'
import type { Links } from '../link/links.ts'
import { nowMs, oncePerMicrotask } from '../machine-runner.ts'
import { checkOptions } from '../options.ts'
import type { ActiveRoom, RoomObserver } from '../room/active-room.ts'
import type { PeerStream } from '../streams/stream.ts'
import type { Tab } from '../types.ts'
import type { ChannelMessage, ChannelOwner } from './channel-owner.ts'
import { Channels } from './channels.ts'
import { Listeners } from './listeners.ts'
import { OwnPresence } from './presence.ts'
import { type PeerMember, RoomPeer } from './room-peer.ts'
import type { RosterPresence } from './roster-presence.ts'
import type { IncomingStream } from './transfers.ts'
import type { Peer, Room, RoomEvents, RoomState, SendOptions, To, Via } from './types.ts'

/** A newcomer is shown when its presence has come, or after this time: a slow handshake takes as long. */
const PRESENCE_WAIT_MS = 3_000
/** Messages of tabs that the room has not shown yet. Above this, the oldest is dropped. */
const EARLY_MESSAGES_MAX = 100

export interface RoomClient {
  readonly parts: Pick<ClientParts, 'identity' | 'suite'>
  readonly links: Links
  readonly features: ClientFeatures | undefined
  loadFeatures(): Promise<ClientFeatures | undefined>
  openStream(tab: Tab): Promise<PeerStream>
  dropped(reason: DropReason): void
}

type Message = Omit<ChannelMessage<unknown>, 'from'>

export class RoomMembers<Presence extends object> implements ChannelOwner, RoomObserver {
  /** The object that the application gets. */
  readonly api: Room<Presence>
  readonly room: string
  readonly #active: ActiveRoom
  readonly #client: RoomClient
  readonly #members = new Map<string, PeerMember<Presence>>()
  /** Tabs whose last messages may still be on their way. */
  readonly #left = new Map<string, PeerMember<Presence>>()
  readonly #listeners = new Listeners<RoomEvents<Presence>>('room', [
    'join',
    'leave',
    'update',
    'media',
    'state',
  ])
  readonly #channels = new Channels<Peer<Presence>>(this)
  readonly #presence: OwnPresence<Presence>
  readonly #ungreeted: Tab[] = []
  /** After this turn, when the whole roster is read: it says how large the room is, and who has its key. */
  readonly #greet = oncePerMicrotask(() => {
    const tabs = this.#ungreeted.splice(0)
    if (!this.#isLarge) this.#sendPresence(this.#presence.bytes, true, tabs)
    else if (!this.#isPublished) void this.#publish()
  })
  #isPublished = false
  /** Undefined until the room was large for the first time. */
  #roster: Promise<RosterPresence> | undefined
  #early: { readonly message: Message; readonly untilMs: number }[] = []
  #peers: readonly Peer<Presence>[] | undefined
  readonly #sending = new Set<Promise<unknown>>()
  #state: RoomState | 'joining' = 'joining'

  constructor(active: ActiveRoom, client: RoomClient, presence: Partial<Presence>) {
    this.room = active.name
    this.#active = active
    this.#client = client
    this.#presence = new OwnPresence(this.room, (bytes, isReliable) => this.#sendPresence(bytes, isReliable))
    this.#presence.update(presence)
    this.api = this.#makeApi()
  }

  #makeApi(): Room<Presence> {
    const members = this
    const close = () => this.#close()
    return {
      name: this.room,
      get state() {
        return members.#state as RoomState
      },
      get peers() {
        members.#peers ??= [...members.#members.values()]
          .filter(({ isShown }) => isShown)
          .map(({ peer }) => peer)
        return members.#peers
      },
      get presence() {
        return members.#presence.value
      },
      updatePresence: (changes) => this.#presence.update(changes),
      channel: (name, options) => this.#channels.open(name, options),
      addMedia: (stream, options = {}) => {
        checkOptions('addMedia', options, ['to'])
        const { to } = options
        const sharing = this.#client.loadFeatures().then((all) => all?.media?.share(this, stream, to))
        return () => void sharing.then((end) => end?.())
      },
      on: (event, listener) => this.#listeners.add(event, listener),
      close,
      [Symbol.asyncDispose]: close,
    }
  }

  // ---- who is there ------------------------------------------------------------------------------------------------

  /** Members that were there before us are shown at once, and cause no event. */
  arrived(tab: KnownMember): void {
    const { links } = this.#client // A lying edge can give a tab the session of another peer's link.
    if (links.blocked.has(tab.id) || links.all.get(tab.connectionId)?.id !== tab.id) return
    const isNew = this.#state !== 'joining'
    const member: PeerMember<Presence> = {
      tab,
      peer: new RoomPeer(tab, {}, links),
      version: -1,
      isShown: !isNew,
      heardAtMs: 0,
    }
    this.#members.set(tab.connectionId, member)
    this.#left.delete(tab.connectionId)
    this.#membersChanged()
    this.#ungreeted.push(tab)
    this.#greet()
    if (isNew) member.timer = setTimeout(() => this.#showWithoutPresence(member), PRESENCE_WAIT_MS)
    const early = this.#early.filter(({ message }) => message.tab.connectionId === tab.connectionId)
    this.#early = this.#early.filter((waiting) => !early.includes(waiting))
    for (const { message } of early) void this.receive(message)
    this.described(tab)
  }

  departed({ connectionId }: Tab): void {
    const member = this.#members.get(connectionId)
    if (member === undefined) return
    clearTimeout(member.timer)
    this.#members.delete(connectionId)
    // On a closed edge, the member may have lost its access.
    if (this.#state !== 'closed' && member.tab.access === undefined) {
      this.#left.set(connectionId, member)
      member.timer = setTimeout(() => this.#left.delete(connectionId), DEPARTED_GRACE_MS)
    }
    this.#channels.tabLeft(member.tab)
    this.#membersChanged()
    if (member.isShown && this.#state !== 'closed') this.#listeners.emit('leave', member.peer)
  }

  #membersChanged(): void {
    this.#peers = undefined
    this.#presence.relayedTo = this.#isLarge ? this.#members.size : 0
    this.#isPublished &&= this.#isLarge
    this.#client.features?.media?.membersChanged()
  }

  stateChanged(state: RoomState, error?: WaypostError): void {
    const isFirst = this.#state === 'joining'
    if (state === this.#state) return
    this.#state = state
    if (state === 'closed') {
      for (const { timer } of [...this.#members.values(), ...this.#left.values()]) clearTimeout(timer)
      this.#members.clear()
      this.#ungreeted.splice(0)
      this.#membersChanged()
      this.#presence.close()
      void this.#roster?.then((roster) => roster.close())
      this.#channels.close(error ?? this.#closedError())
    }
    if (!isFirst) this.#listeners.emit('state', state, error)
  }

  async #close(): Promise<void> {
    if (this.#state === 'closed') return
    this.stateChanged('closed')
    await this.#active.leave(Promise.allSettled(this.#sending))
  }

  /** The tab may have told us its presence before we lost sight of it. */
  #showWithoutPresence(member: PeerMember<Presence>): void {
    this.#show(member)
    if (!this.#isLarge) this.#askForPresence(member.tab)
  }

  #show(member: PeerMember<Presence>): void {
    clearTimeout(member.timer)
    if (member.isShown) return
    member.isShown = true
    this.#peers = undefined
    this.#listeners.emit('join', member.peer)
  }

  // ---- receiving -----------------------------------------------------------------------------------------------------

  /** Returns a promise while a listener works on the message. */
  receive(message: Message): Promise<unknown> | undefined {
    const { connectionId } = message.tab
    const member = this.#members.get(connectionId) ?? this.#left.get(connectionId)
    if (member?.tab.id !== message.tab.id) return this.#holdEarly(message)
    member.heardAtMs = nowMs()
    if (message.values[0] === '') return this.#receivePresence(member, message.values)
    // A member without the right may still answer requests, and ask for the key of presence.
    const [channel] = message.values
    if (lacks(member.tab, DENIED.send) && typeof channel === 'string' && channel !== 'waypost/presence-key')
      return void this.dropped('not-allowed')
    if (!this.#left.has(connectionId)) this.#show(member)
    return this.#channels.receive({ ...message, from: member.peer })
  }

  receiveStream({ connectionId }: Tab, incoming: IncomingStream): void {
    const member = this.#members.get(connectionId)
    if (member === undefined) incoming.stream.refuse('not-a-member')
    else if (lacks(member.tab, DENIED.send)) incoming.stream.refuse('not-allowed')
    else this.#channels.receiveStream(incoming, member.peer)
  }

  /** A link can be faster than the edge, which says who is in the room. */
  #holdEarly(message: Message): undefined {
    const now = nowMs()
    const waiting = this.#early.filter(({ untilMs }) => untilMs > now).slice(1 - EARLY_MESSAGES_MAX)
    for (let dropped = this.#early.length - waiting.length; dropped > 0; dropped--)
      this.dropped('not-a-member')
    this.#early = [...waiting, { message, untilMs: now + STRANGER_WAITS_MS }]
  }

  /** Reads what a member has published in the roster. The first byte is for `PASSWORD_MARK`. */
  async described({ id, connectionId, metadata, access }: KnownMember): Promise<void> {
    const member = this.#members.get(connectionId)
    if (member && (member.peer.userId !== access?.userId || member.peer.claims !== access?.claims))
      this.#update(member, member.peer.presence)
    if (metadata.length === 0) return
    try {
      await (await this.#openRoster()).receive({ id, connectionId }, metadata.subarray(1))
    } catch {
      this.dropped('malformed')
    }
  }

  async #publish(): Promise<void> {
    this.#isPublished = true
    await (await this.#openRoster()).publish(this.#presence.rosterBytes)
  }

  #openRoster(): Promise<RosterPresence> {
    this.#roster ??= import('./roster-presence.ts').then(({ openRosterPresence }) =>
      openRosterPresence(this, this.#client.parts, this.#active.connection, this.#channels),
    )
    return this.#roster
  }

  get unsent(): number {
    return this.#channels.unsent
  }

  /** Members of small rooms are all linked with each other. In large rooms that would be too many links. */
  get #isLarge(): boolean {
    return this.#members.size >= SMALL_ROOM_PEERS_MAX
  }

  /** We see a tab again that was hidden. It has told us its presence before, and does not know that we forgot it. */
  unhidden(tab: KnownMember): void {
    this.arrived(tab)
    this.#askForPresence(tab)
  }

  #askForPresence(tab: Tab): void {
    this.#sendByLink(tab, this.#presence.question, { priority: 'critical' }).catch(() => {})
  }

  #receivePresence(
    member: PeerMember<Presence>,
    [, version, presence, isQuestion]: readonly unknown[],
  ): undefined {
    if (isQuestion === true) this.#sendPresence(this.#presence.bytes, true, [member.tab])
    if (typeof version !== 'number' || typeof presence !== 'object' || presence === null)
      return void this.dropped('malformed')
    if (version <= member.version) return
    const isFirst = member.version < 0
    member.version = version
    const isHidden = lacks(member.tab, DENIED.presence) || (isFirst && Object.keys(presence).length === 0)
    if (!isHidden) this.#update(member, presence)
    this.#show(member)
  }

  #update(member: PeerMember<Presence>, presence: Partial<Presence>): void {
    member.peer = new RoomPeer(member.tab, presence, this.#client.links)
    this.#peers = undefined
    if (member.isShown) this.#listeners.emit('update', member.peer)
  }

  // ---- sending -------------------------------------------------------------------------------------------------------

  checkRight(): void {
    this.#active.connection.machine.roster.requireRight(this.#client.parts.identity, 'send')
  }

  async send(bytes: Uint8Array, options: SendOptions & { readonly to?: To }): Promise<Via> {
    if (this.#state === 'closed') throw this.#closedError()
    this.#client.links.messageAtMs = nowMs()
    const { to } = options
    const tabs = to === undefined ? this.everyone : this.#tabsOf(to)
    if (options.reliable === false) {
      for (const tab of tabs) this.#sendDatagram(tab, bytes)
      return this.#client.links.all.get(tabs[0]?.connectionId ?? '')?.via ?? 'relay'
    }
    if (to === undefined && this.#isLarge && bytes.length <= BROADCAST_BYTES_MAX) {
      await this.#active.broadcast(bytes)
      return 'relay'
    }
    return this.#sendToFirst(tabs, bytes, options)
  }

  #sendTo(tab: Tab, bytes: Uint8Array, options: SendOptions): Promise<Via> {
    const sending = this.#sendByLink(tab, bytes, options)
    const settled = sending.catch(() => {}).finally(() => this.#sending.delete(settled))
    this.#sending.add(settled)
    return sending
  }

  /** Resolves when the first tab has the message. The others get it too, but a slow one does not hold up the sender. */
  async #sendToFirst(
    tabs: readonly Tab[],
    bytes: Uint8Array,
    options: SendOptions & { readonly to?: To },
  ): Promise<Via> {
    try {
      return await Promise.any(tabs.map((tab) => this.#sendTo(tab, bytes, options)))
    } catch (error) {
      const errors = (error as AggregateError).errors as readonly WaypostError[]
      const serious = errors.find(({ code }) => options.to !== undefined || code !== 'peer-unreachable')
      if (serious !== undefined) throw serious
      return 'relay' // Everyone has left.
    }
  }

  /** Ahead of all messages, so that peers know our name when our first message comes. */
  #sendPresence(bytes: Uint8Array, isReliable: boolean, tabs = this.everyone): void {
    if (this.#isLarge) return void this.#publish()
    for (const tab of tabs) {
      if (isReliable) this.#sendByLink(tab, bytes, { priority: 'critical' }).catch(() => {})
      else this.#sendDatagram(tab, bytes)
    }
  }

  async #sendByLink({ connectionId }: Tab, bytes: Uint8Array, options: SendOptions): Promise<Via> {
    const link = this.#client.links.all.get(connectionId)
    if (link === undefined) throw new WaypostError('peer-unreachable', 'the peer has left')
    return link.send('control', bytes, options)
  }

  #sendDatagram({ connectionId }: Tab, bytes: Uint8Array): void {
    const link = this.#client.links.all.get(connectionId)
    link?.connect()
    link?.sendDatagram(bytes)
  }

  openStream(tab: Tab): Promise<PeerStream> {
    return this.#client.openStream(tab)
  }

  receiveMedia({ connectionId }: Tab, stream: MediaStream, ended: Promise<void>): void {
    const member = this.#members.get(connectionId)
    if (member !== undefined && !lacks(member.tab, DENIED.send))
      this.#listeners.emit('media', stream, { from: member.peer, ended })
  }

  get everyone(): readonly Tab[] {
    return [...this.#members.values()].map(({ tab }) => tab)
  }

  tabOf(to: To): Tab {
    const members = this.#tabsOf(to).map(
      ({ connectionId }) => this.#members.get(connectionId) as PeerMember<Presence>,
    )
    return members.reduce((last, member) => (member.heardAtMs > last.heardAtMs ? member : last)).tab
  }

  #tabsOf(to: To): readonly Tab[] {
    const { id, connectionId } = (typeof to === 'string' ? { id: to } : to) as Partial<Tab>
    const found = this.everyone.filter((tab) =>
      connectionId === undefined ? tab.id === id : tab.connectionId === connectionId,
    )
    if (found.length > 0) return found
    if (typeof id !== 'string') throw new TypeError('`to` must be a peer or the id of a peer')
    throw new WaypostError('peer-unreachable', `the peer ${id} is not in the room '${this.room}'`)
  }

  dropped(reason: DropReason): void {
    this.#client.dropped(reason)
  }

  #closedError(): WaypostError {
    return new WaypostError('closed', `the room '${this.room}' is closed`)
  }
}
