// Checks what the simulated applications saw against docs/guarantees.md.
//
// Some rules, such as "no message arrives twice", must hold at every moment, and are checked as
// events happen. Others, such as "presence converges", must hold eventually. `unmet` returns the
// first of those that does not hold yet, and the schedule fails if that is still the case long
// after the last fault.

import type { RoomPeer } from '../../../client/index.ts'
import {
  type Call,
  type Client,
  type Membership,
  type Message,
  NEVER,
  type Observer,
  type Presence,
} from './application.ts'
import type { Faults } from './faults.ts'
import type { Page } from './platform/network.ts'
import type { Stage } from './platform/realm.ts'

/** docs/guarantees.md (5): the grace period, and the time within which a member must be listed. */
const RECONNECT_GRACE_MS = 30_000
const PRESENCE_WAIT_MS = 10_000
/** A receiver must wait this long for an unknown sender to join, before it refuses the message. */
const UNLISTED_WAIT_MAX_MS = 20_000
/** Tolerance for slightly late timers and for lazily loaded code. */
const SLACK_MS = 500
/** On a healthy network, every member must see a leave within this time. */
const PROMPTLY_MS = 4_000
/**
 * A call may time out only if a network fault occurred at most this long before the timeout. The
 * value covers the longest retransmission delay.
 */
const PROGRESS_MS = 10_000
/** How much later than a member itself the others can hear of its join, without any fault. */
const NEWS_MS = 200
/**
 * Time needed to detect a page that died without closing its socket. The page must first miss its
 * pings, and then another member must query the room about it.
 */
const CRASH_NOTICED_MS = 50_000
/** The edge has no timer, so it announces the end of a grace period when a member asks. */
const SWEEP_MS = 1_500
/** Time for which a closing room keeps sending, and for its last frames to reach the edge. */
const CLOSING_MS = 1_000 + SLACK_MS
/** A longer message does not fit into the log. */
const LOGGED_BYTES_MAX = 60_000

export type Unmet = readonly [rule: string, what: string]

/** What a client has learned about one other client during one room membership. */
interface PeerHistory {
  /** The peer as reported by the last event, or undefined after it has left. */
  peer: RoomPeer<Presence> | undefined
  joinedAtMs: number
  reconnectingSinceMs: number
  readonly leftAtMs: number[]
  missedAtMs: number
  /** The number of leave events that are explained by the peer leaving voluntarily. */
  ownLeaves: number
  /** The number of the last message, by channel and priority. */
  readonly lastNumbers: Map<string, number>
}

const nameOf = ({ client }: Membership) => client.page.name

export class Contract implements Observer {
  readonly clients = new Map<string, Client>()
  readonly messages: Message[] = []
  readonly #stage: Stage
  readonly #faults: Faults
  readonly #pending = new Set<Call>()
  readonly #views = new Map<Membership, Map<Client, PeerHistory>>()
  readonly #missedUnknownSenderAtMs = new Map<Membership, number>()
  /**
   * The room memberships that have received an event since their `room.peers` was last checked
   * against the events.
   */
  readonly #changed = new Set<Membership>()

  constructor(stage: Stage, faults: Faults) {
    this.#stage = stage
    this.#faults = faults
  }

  get #nowMs(): number {
    return this.#stage.world.nowMs
  }

  get #pages(): Page[] {
    return [...this.clients.values()].map(({ page }) => page)
  }

  // ---- every promise settles --------------------------------------------------------------------

  started(call: Call): void {
    this.#pending.add(call)
  }

  settled(call: Call): void {
    const { client, what, timeoutMs, error } = call
    const broken = (rule: string, how: string) =>
      this.#stage.violation(rule, `${what} of ${client.page.name} ${how}`)
    const waitedMs = client.page.awakeMs - call.startedAtAwakeMs
    this.#pending.delete(call)
    this.#stage.count(error === undefined ? 'calls resolved' : `calls rejected: ${error.code}`)

    // docs/guarantees.md (4): each of a stream's three steps may take one grace period longer while
    // the peer is reconnecting.
    const isExtended =
      what.startsWith('stream') && this.#faults.affected(this.#pages, call.startedAtMs)
    if (waitedMs > timeoutMs + (isExtended ? 3 * RECONNECT_GRACE_MS : 0) + SLACK_MS) {
      broken('late result', `took ${waitedMs} ms, with a timeout of ${timeoutMs} ms`)
    }

    if (error?.code === 'not-allowed') {
      broken('wrong cause', `rejected on an open edge with ${error.message}`)
    }

    if (error !== undefined && error.name !== 'WaypostError') {
      broken('foreign error', `rejected with ${error.stack}`)
    }

    if (
      error?.code === 'timeout' &&
      !what.startsWith('stream') &&
      // docs/guarantees.md (8) allows an early timeout if the error blames a wrong clock.
      !error.message.includes('its clock disagrees') &&
      this.#nowMs - call.startedAtMs < timeoutMs - 2
    ) {
      broken('early timeout', `timed out after ${waitedMs} ms instead of ${timeoutMs} ms`)
    }
  }

  // ---- messages ---------------------------------------------------------------------------------

  received(membership: Membership, number: number, from: RoomPeer<Presence>): void {
    const { client } = membership
    const message = this.messages[number] as Message
    const sender = message.from.client
    const broken = (rule: string, how: string) =>
      this.#stage.violation(rule, `#${number} at ${nameOf(membership)} ${how}`)
    this.#stage.log?.(nameOf(membership), `receives #${number} from ${sender.page.name}`)
    this.#stage.count('deliveries')

    if (message.receivers.has(client)) {
      broken('duplicate', 'arrived twice')
    }

    message.receivers.add(client)

    const isForUs =
      message.to === undefined ? client !== sender : message.to.id === client.waypost?.id
    if (!isForUs || message.from.name !== membership.name || from.id !== sender.waypost?.id) {
      broken('misdelivered', 'has the wrong sender, receiver or room')
    }

    if (message.kind === 'stream') {
      return
    }

    const { lastNumbers } = this.#historyOf(membership, sender)
    const lane = `${message.channel} ${message.priority} ${message.from.startedAtMs}`
    const last = lastNumbers.get(lane) ?? -1
    if (number < last) {
      broken('order', `arrived after #${last}`)
    }

    lastNumbers.set(lane, number)
  }

  #unmetOf(message: Message): Unmet | undefined {
    const { call, from, to, audience, receivers, number, kind } = message
    if (call.settledAtMs === NEVER || call.error !== undefined) {
      return undefined
    }

    for (const membership of audience.filter(({ client }) => !receivers.has(client))) {
      const what = `${kind} #${number} of ${nameOf(from)} resolved, but ${nameOf(membership)} never got it`
      if (to !== undefined && !this.#closedBeforeDelivery(membership, call)) {
        return ['acknowledged but lost', what]
      }

      if (to === undefined && this.#isLostSilently(message, membership)) {
        return ['room-wide message lost silently', what]
      }
    }

    return undefined
  }

  /** A member that lacks a room-wide message must have got `missed` since it was sent. */
  #isLostSilently({ call, from }: Message, receiver: Membership): boolean {
    const { startedAtMs } = call
    if (!receiver.isOpen || receiver.joinedAtMs > startedAtMs) {
      return false
    }

    // A receiver that has joined again is a newcomer, and gets nothing from a sender that still
    // listed its previous stay, because it was cut off or the news was on its way.
    const { leftAtMs } = this.#historyOf(from, receiver.client)
    const hasLearnedLater = !from.isOpen || leftAtMs.some((atMs) => atMs >= startedAtMs)

    // The same goes for a sender that has seen only an attempt whose welcome never arrived.
    const hasJoinedTwice =
      this.#faults.affected([receiver.client.page], receiver.startedAtMs, receiver.joinedAtMs) &&
      this.#faults.affected([from.client.page], receiver.joinedAtMs, receiver.joinedAtMs) &&
      (this.#missedUnknownSenderAtMs.get(from) ?? 0) >= startedAtMs
    const wasNewsOnItsWay = leftAtMs.some(
      (atMs) => atMs >= startedAtMs && atMs < receiver.joinedAtMs + NEWS_MS,
    )
    const wasCutOff = this.#faults.affected([from.client.page], receiver.startedAtMs, startedAtMs)
    const isUnknownStay =
      hasLearnedLater &&
      (wasCutOff || wasNewsOnItsWay) &&
      receiver.client.memberships.some(
        ({ name, endedAtMs }) => name === receiver.name && endedAtMs <= startedAtMs,
      )

    const missedAtMs = Math.max(
      this.#historyOf(receiver, from.client).missedAtMs,
      this.#missedUnknownSenderAtMs.get(receiver) ?? 0,
    )

    const isNewcomer = isUnknownStay || hasJoinedTwice
    return missedAtMs < startedAtMs && !isNewcomer && !this.#leftUnlogged(from, call)
  }

  /**
   * docs/guarantees.md (2): a message that a member has acknowledged is lost for the others if its
   * sender crashes or loses the edge before the message can reach the log. A sender that closes
   * while it has the edge has no excuse, whatever happens to the other members.
   */
  #leftUnlogged({ endedAtMs, client }: Membership, { startedAtMs }: Call): boolean {
    if (endedAtMs === NEVER) {
      return false
    }

    // The room key may have to come from any other member.
    const hasCrashedFirst =
      client.page.isDead &&
      client.endedAtMs <= endedAtMs + CLOSING_MS &&
      (endedAtMs - startedAtMs < PROMPTLY_MS ||
        this.#faults.affected(this.#pages, endedAtMs - PROMPTLY_MS, endedAtMs))

    return (
      hasCrashedFirst || this.#faults.affected([client.page], endedAtMs, endedAtMs + CLOSING_MS)
    )
  }

  /**
   * Returns true if the receiver left the room before it could pass the acknowledged message to a
   * listener. The contract allows that loss.
   */
  #closedBeforeDelivery({ client, name }: Membership, call: Call): boolean {
    return client.memberships.some(({ name: other, endedAtMs, joinedAtMs, plan }) => {
      if (other !== name || endedAtMs === NEVER || endedAtMs < call.startedAtMs) {
        return false
      }

      const deliverableAtMs = Math.max(call.settledAtMs, joinedAtMs + plan.listensAfterMs)
      return (
        endedAtMs <= deliverableAtMs + PROMPTLY_MS ||
        this.#faults.affected([client.page, call.client.page], call.startedAtMs, endedAtMs)
      )
    })
  }

  /** Checks the outcome of each call in hindsight, taking later events into account. */
  checkOutcomes(): void {
    for (const message of this.messages) {
      const { call, from, to, receivers } = message
      const broken = (rule: string, how: string) =>
        this.#stage.violation(rule, `${call.what} of ${nameOf(from)} ${how}`)

      if (call.settledAtMs === NEVER) {
        continue
      }

      if (call.error === undefined) {
        if (this.#wasNeedlesslySlow(message)) {
          broken('slow without a fault', `took ${call.settledAtMs - call.startedAtMs} ms`)
        }

        if (to === undefined && call.wasCutOff && !message.wasRoomEmpty) {
          broken(
            'success in a vacuum',
            'resolved although neither the relay nor a member had answered',
          )
        }
      } else if (call.error.code === 'declined' && receivers.size > 0 && to !== undefined) {
        broken('declined but delivered', '')
      } else if (!this.#mayFail(message)) {
        broken('needless failure', `rejected with ${call.error.message}`)
      }
    }

    for (const { memberships, page } of this.clients.values()) {
      for (const { join, plan, client } of memberships) {
        if (join.error === undefined || client.endedAtMs <= join.settledAtMs) {
          continue
        }

        const pages =
          plan.password === undefined ? [page] : [...this.clients.values()].map((each) => each.page)
        if (!this.#faults.affected(pages, join.settledAtMs - PROGRESS_MS, join.settledAtMs)) {
          this.#stage.violation(
            'needless failure',
            `${join.what} of ${page.name} rejected with ${join.error.message}`,
          )
        }
      }
    }
  }

  /**
   * The contract sets no deadline on a healthy network, but a long wait there means that both sides
   * were stuck until a timer fired.
   */
  #wasNeedlesslySlow({ call, from, to, audience: [receiver], workMs }: Message): boolean {
    if (to === undefined || receiver === undefined || receiver.endedAtMs <= call.settledAtMs) {
      return false
    }

    const pages = [from.client.page, receiver.client.page] as const

    // After a reconnect, or a join that replaces the socket of the previous join, the next message
    // may wait seconds for new keys.
    const hasRejoined = [...from.client.memberships, ...receiver.client.memberships].some(
      ({ endedAtMs }) => endedAtMs <= call.settledAtMs,
    )
    if (
      hasRejoined ||
      this.#faults.affected(pages, 0, call.settledAtMs) ||
      pages[0].directCutUntilMs.has(pages[1])
    ) {
      return false
    }

    return call.settledAtMs - call.startedAtMs > PROMPTLY_MS + workMs + receiver.plan.listensAfterMs
  }

  /** A broadcast may fail only if no member at all could be expected to confirm it. */
  #mayFail(message: Message): boolean {
    const { from, audience, call } = message
    if (from.endedAtMs <= call.settledAtMs) {
      return true
    }

    if (audience.length > 0) {
      return audience.every((membership) => this.#mayFailFor(membership, message))
    }

    // The client may have known of members for which it had not emitted a join event yet.
    const others = [...this.clients.values()].flatMap(({ memberships }) => memberships)
    return others.some(
      (membership) => membership.name === from.name && this.#mayFailFor(membership, message),
    )
  }

  #mayFailFor(receiver: Membership, { call, from, workMs }: Message): boolean {
    const { startedAtMs, settledAtMs, error, timeoutMs } = call
    const pages = [from.client.page, receiver.client.page]
    const sawLeave = (membership: Membership, other: Membership) =>
      this.#historyOf(membership, other.client).leftAtMs.some(
        (atMs) =>
          atMs >= startedAtMs - 2 * RECONNECT_GRACE_MS && atMs <= settledAtMs + RECONNECT_GRACE_MS,
      )

    // Either side may not yet know that the other has left and rejoined.
    const isNews = ({ name, endedAtMs }: Membership) =>
      name === from.name &&
      endedAtMs <= settledAtMs &&
      (endedAtMs >= startedAtMs - PROMPTLY_MS ||
        this.#faults.affected(pages, endedAtMs, settledAtMs))

    if (receiver.endedAtMs <= settledAtMs || sawLeave(receiver, from) || sawLeave(from, receiver)) {
      return true
    }

    if (receiver.client.memberships.some(isNews) || from.client.memberships.some(isNews)) {
      return true
    }

    // A receiver that stays disconnected from this room cannot learn that the sender has joined it.
    // If the two share another room, the receiver eventually replies through that room that it does
    // not know the sender.
    const isUnknownThere =
      (error?.cause === 'not-in-room' || error?.cause === 'not-a-member') &&
      settledAtMs - startedAtMs >= UNLISTED_WAIT_MAX_MS
    if (isUnknownThere && this.#faults.affected(pages, startedAtMs, settledAtMs)) {
      return true
    }

    if (error?.code !== 'timeout') {
      return false
    }

    const allowedMs = PROGRESS_MS + workMs
    return (
      timeoutMs < allowedMs || this.#faults.affected(pages, settledAtMs - allowedMs, settledAtMs)
    )
  }

  // ---- membership and presence ------------------------------------------------------------------

  peerEvent(
    membership: Membership,
    event: 'join' | 'update' | 'leave' | 'missed',
    peer: RoomPeer<Presence>,
  ): void {
    const other = this.clients.get(peer.id) as Client
    const known = this.#historyOf(membership, other)
    const what = `${event}(${other.page.name}) in ${membership.name}`
    const broken = (rule: string, how: string) =>
      this.#stage.violation(rule, `${what} at ${nameOf(membership)} ${how}`)
    this.#stage.log?.(
      nameOf(membership),
      `event ${what}: ${peer.state}, presence ${peer.presence.version}`,
    )
    this.#stage.count(`events: ${event}`)

    if (membership.room?.state === 'closed') {
      broken('event grammar', 'came after the room was closed')
    }

    if (membership.endedAtMs !== NEVER) {
      return
    }

    if (event === 'missed') {
      known.missedAtMs = this.#nowMs

      if (!this.#mayMiss(membership, other)) {
        broken('needless missed', 'came although the log covered every fault of both peers')
      }

      return
    }

    if ((event === 'join') !== (known.peer === undefined)) {
      broken(
        'event grammar',
        known.peer ? 'came for a peer that had joined' : 'came for a peer that was not there',
      )
    }

    if (event === 'update' && (peer.presence.version ?? 0) < (known.peer?.presence.version ?? 0)) {
      broken(
        'presence went back',
        `from ${known.peer?.presence.version} to ${peer.presence.version}`,
      )
    }

    if (event === 'join') {
      known.joinedAtMs = this.#nowMs
    }

    if (
      event === 'join' &&
      peer.presence.version === undefined &&
      !this.#mayLackPresence(membership, other)
    ) {
      broken('listed without presence', 'came before its presence')
    }

    if (event === 'leave') {
      this.#checkLeave(membership, other, known, broken)
    }

    const { page } = membership.client
    if (
      this.#nowMs - known.reconnectingSinceMs > RECONNECT_GRACE_MS + SWEEP_MS &&
      !this.#faults.affected([page], known.reconnectingSinceMs)
    ) {
      broken(
        'late leave',
        'came when the peer had been reconnecting for longer than the grace period',
      )
    }

    const isReconnecting = event !== 'leave' && peer.state === 'reconnecting'
    known.reconnectingSinceMs = isReconnecting
      ? Math.min(known.reconnectingSinceMs, this.#nowMs)
      : NEVER
    known.peer = event === 'leave' ? undefined : peer
    this.#changed.add(membership)
  }

  /**
   * Every member can read the room, so none may stay hidden. One is listed without its presence
   * only if it has left already, or if a fault has kept the presence away for the whole wait.
   */
  #mayLackPresence({ name, startedAtMs, client }: Membership, other: Client): boolean {
    const waitBeganAtMs = this.#nowMs - PRESENCE_WAIT_MS
    const hasJustLeft = other.memberships.some(
      (theirs) =>
        theirs.name === name &&
        theirs.endedAtMs !== NEVER &&
        (theirs.endedAtMs >= waitBeganAtMs - CRASH_NOTICED_MS - RECONNECT_GRACE_MS ||
          this.#faults.affected([client.page, other.page], theirs.endedAtMs)),
    )

    const hasTimedOut = this.#faults.longOutagesOf(other.page).length > 0
    const hasWaited = startedAtMs <= waitBeganAtMs && this.#isDisturbed(waitBeganAtMs)

    return hasJustLeft || hasTimedOut || hasWaited
  }

  /**
   * Returns true if any client has had a fault since then, or was listed although it had crashed.
   */
  #isDisturbed(sinceMs: number): boolean {
    const hasCrashed = [...this.clients.values()].some(
      ({ page, endedAtMs }) =>
        page.isDead && endedAtMs + CRASH_NOTICED_MS + RECONNECT_GRACE_MS >= sinceMs,
    )

    return hasCrashed || this.#faults.affected(this.#pages, sinceMs)
  }

  /** On a healthy network, a room becomes ready with everyone who was there before. */
  joined(membership: Membership): void {
    if (this.#isDisturbed(0)) {
      return
    }

    const listed = new Set(membership.room?.peers.map(({ id }) => id))
    for (const [id, client] of this.clients) {
      const theirs = client.lastMembership(membership.name)
      if (theirs?.isOpen && theirs.joinedAtMs < membership.startedAtMs && !listed.has(id)) {
        this.#stage.violation(
          'incomplete join',
          `join() of ${nameOf(membership)} resolved without ${nameOf(theirs)}`,
        )
      }
    }
  }

  missedUnknownSender(membership: Membership): void {
    this.#stage.log?.(nameOf(membership), `event missed() in ${membership.name}`)
    this.#stage.count('events: missed without a peer')
    this.#missedUnknownSenderAtMs.set(membership, this.#nowMs)

    // A client that loses its first welcome has no position from which it could resume.
    const isJoining = this.#nowMs <= membership.joinedAtMs
    if (isJoining && this.#faults.affected([membership.client.page], membership.startedAtMs)) {
      return
    }

    if (!this.#faults.mayHaveGap(membership.client.page, membership.startedAtMs)) {
      this.#stage.violation(
        'needless missed',
        `missed() at ${nameOf(membership)} came although the log covered all of its faults`,
      )
    }
  }

  /** An undisturbed room emits no `missed`, and neither does a reconnect that the log covers. */
  #mayMiss(membership: Membership, sender: Client): boolean {
    const pages = [membership.client.page, sender.page]
    if (pages.some((page) => this.#faults.mayHaveGap(page, membership.startedAtMs))) {
      return true
    }

    // A sender that has lost the edge cannot give its key to a member that has joined unseen.
    const wasLeftOut = this.messages.some(
      ({ from, to, wasOffline, audience, call }) =>
        from.client === sender &&
        from.name === membership.name &&
        !to &&
        wasOffline &&
        membership.startedAtMs <= call.settledAtMs &&
        !audience.includes(membership),
    )
    if (wasLeftOut) {
      return true
    }

    // A sender that leaves can take with it a key, or a message that only its links could carry.
    const hasLeft = (client: Client) =>
      client.memberships.some(({ endedAtMs }) => endedAtMs !== NEVER)
    const hasLongMessage = this.messages.some(
      ({ from, to, bytes }) => from.client === sender && !to && bytes > LOGGED_BYTES_MAX,
    )

    return (
      (hasLeft(sender) || hasLeft(membership.client)) && (hasLongMessage || this.#isDisturbed(0))
    )
  }

  /**
   * The edge removes a peer that did not leave voluntarily only after it was unreachable for the
   * whole grace period. Our own faults never remove it.
   */
  #checkLeave(
    membership: Membership,
    other: Client,
    known: PeerHistory,
    broken: (rule: string, how: string) => void,
  ): void {
    const nowMs = this.#nowMs
    known.leftAtMs.push(nowMs)

    const departures = other.memberships.filter(
      ({ name, endedAtMs }) => name === membership.name && endedAtMs !== NEVER,
    )
    if (departures.length > known.ownLeaves) {
      known.ownLeaves++
      return
    }

    if (!other.lastMembership(membership.name)?.isOpen) {
      return
    }

    // An observer that was cut off itself learns of the leave only when it is back.
    const recentMs = nowMs - PROMPTLY_MS
    const mayBeLate = this.#faults.affected([membership.client.page], recentMs)
    const outage = this.#faults
      .longOutagesOf(other.page)
      .find(({ untilMs }) => mayBeLate || untilMs >= recentMs)

    if (outage === undefined) {
      return broken(
        'reconnect taken for a leave',
        'came although the peer was not offline for the grace period',
      )
    }

    if (nowMs - outage.fromMs < RECONNECT_GRACE_MS - SLACK_MS) {
      broken('grace period cut short', 'came less than a grace period after the peer lost the edge')
    }
  }

  /**
   * Every member must see the leave: immediately if the client closed, or after the grace period if
   * it crashed.
   */
  ended(membership: Membership): void {
    const { client, name, endedAtMs } = membership
    const withinMs = client.page.isDead ? CRASH_NOTICED_MS + RECONNECT_GRACE_MS : PROMPTLY_MS

    if (membership.room === undefined) {
      return
    }

    this.#stage.world.after(withinMs, () => {
      // The client crashed while it was closing.
      if (client.page.isDead !== withinMs > PROMPTLY_MS) {
        return
      }

      for (const [observer, view] of this.#views) {
        const known = view.get(client)
        if (
          !observer.isOpen ||
          observer.name !== name ||
          known?.peer === undefined ||
          known.joinedAtMs >= endedAtMs
        ) {
          continue
        }

        if (
          this.#faults.affected([observer.client.page, client.page], endedAtMs) ||
          client.lastMembership(name) !== membership
        ) {
          continue
        }

        this.#stage.violation(
          'late leave',
          `${nameOf(observer)} still has ${nameOf(membership)} in ${name}, ${withinMs} ms after it left`,
        )
      }
    })
  }

  /**
   * Checks that `room.peers` is consistent with the events so far. Call this between simulator
   * events.
   */
  checkViews(): void {
    if (this.#changed.size === 0) {
      return
    }

    for (const membership of this.#changed) {
      this.#checkView(membership)
    }

    this.#changed.clear()
  }

  #checkView(membership: Membership): void {
    if (!membership.isOpen) {
      return
    }

    const describe = (peer: RoomPeer<Presence>) =>
      `${this.clients.get(peer.id)?.page.name} ${peer.state} ${peer.presence.version}`
    const told = [...(this.#views.get(membership)?.values() ?? [])].flatMap(
      ({ peer }) => peer ?? [],
    )
    const listed = membership.room?.peers ?? []
    if (told.length === listed.length && told.every((peer) => listed.includes(peer))) {
      return
    }

    const [byEvents, byList] = [told, listed].map((peers) => peers.map(describe).sort().join(', '))
    if (byEvents !== byList) {
      this.#stage.violation(
        'events disagree with room.peers',
        `at ${nameOf(membership)}, events say [${byEvents}], and the list says [${byList}]`,
      )
    }
  }

  #unmetView(membership: Membership, everyone: readonly Membership[]): Unmet | undefined {
    const where = `${membership.name} at ${nameOf(membership)}`
    const peers = membership.room?.peers ?? []
    const others = everyone.filter(
      (other) => other !== membership && other.name === membership.name,
    )

    if (membership.room?.state !== 'online') {
      return ['no recovery', `${where} is ${membership.room?.state}`]
    }

    for (const other of others) {
      const peer = peers.find(({ id }) => id === other.client.waypost?.id)
      if (peer === undefined) {
        return ['missing peer', `${where} lacks ${nameOf(other)}`]
      }

      if (peer.state !== 'connected') {
        return ['no recovery', `${where} has ${nameOf(other)} as reconnecting`]
      }

      if (peer.presence.version !== other.room?.presence.version) {
        return [
          'presence diverged',
          `${where} has ${peer.presence.version} for ${nameOf(other)}, not ${other.room?.presence.version}`,
        ]
      }
    }

    return peers.length > others.length
      ? ['ghost', `${where} has ${peers.length} peers instead of ${others.length}`]
      : undefined
  }

  // ---- eventual guarantees ----------------------------------------------------------------------

  /** Returns the first eventual guarantee that does not hold yet. */
  unmet(): Unmet | undefined {
    for (const { client, what } of this.#pending) {
      if (!client.page.isDead) {
        return ['unsettled promise', `${what} of ${client.page.name} is still pending`]
      }
    }

    const open = [...this.clients.values()].flatMap(({ memberships }) =>
      memberships.filter(({ isOpen }) => isOpen),
    )
    for (const membership of open) {
      this.#checkView(membership)
      const unmet = this.#unmetView(membership, open)
      if (unmet !== undefined) {
        return unmet
      }
    }

    for (const message of this.messages) {
      const unmet = this.#unmetOf(message)
      if (unmet !== undefined) {
        return unmet
      }
    }

    return undefined
  }

  #historyOf(membership: Membership, other: Client): PeerHistory {
    const view = this.#views.get(membership) ?? new Map<Client, PeerHistory>()
    const known = view.get(other) ?? {
      peer: undefined,
      joinedAtMs: NEVER,
      reconnectingSinceMs: NEVER,
      leftAtMs: [],
      missedAtMs: 0,
      ownLeaves: 0,
      lastNumbers: new Map(),
    }

    this.#views.set(membership, view.set(other, known))
    return known
  }
}
