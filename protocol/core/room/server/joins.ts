// Decides who may join a room, and welcomes those who do. The room's machine (machine.ts) creates a
// `Joins` for each join that it handles. leaves.ts is the other half.
//
// A member is one running client, such as a tab, and is named by its peer id and its `session`. One
// that loses its socket keeps its place for a *grace period*, and resumes its membership if it
// joins again in that time. Only a new membership enters the room's log, which is replayed to
// members that return. They read everything else from the *roster*, the list of current members.

import { equalBytes } from '../../base/bytes.ts'
import { NO_BYTES } from '../../base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import { encode, type JoinFrame, type RosterMember } from '../../wire/frames.ts'
import { memberAddress } from '../../wire/member-address.ts'
import { createOwnEntry } from '../origin.ts'
import type { ConnectedMembers } from './connected-members.ts'
import type { IpAllowance } from './host-interface.ts'
import { Leaves } from './leaves.ts'
import { CONNECTIONS_OF_PEER_MAX } from './limits.ts'
import { type ConnectedMember, newMember, setMetadata } from './member.ts'
import type { RoomContext } from './room-context.ts'
import type { RoomState } from './room-state.ts'
import type { ReconnectingMember } from './shares.ts'
import { type WelcomeFlags, welcomeFrames } from './welcome.ts'

export class Joins {
  readonly #context: RoomContext
  /** Has the log and the reconnecting members, and saves them with the connected ones. */
  readonly #state: RoomState
  /** The members that have a socket. A member enters this list through the `accept` effect. */
  readonly #connected: ConnectedMembers
  readonly #leaves: Leaves

  constructor(context: RoomContext) {
    this.#context = context
    this.#state = context.state
    this.#connected = context.connected
    this.#leaves = new Leaves(context)
  }

  /** `accessFrame` states the member's rights. It is empty if the edge checks no rights. */
  join(join: JoinFrame, accessFrame: Uint8Array, ip: IpAllowance | undefined): void {
    const isOverIpLimit =
      ip !== undefined && this.#countReconnectingFrom(ip, join) >= ip.remainingMembers
    if (isOverIpLimit) {
      return this.#context.emit({ kind: 'refuseJoin', code: 'edge-busy' })
    }

    const credentials = join.membership?.credentials ?? NO_BYTES
    const connected = this.#connected.find(join)

    // Remove the expired members first, so that they do not count against the room's size limit.
    // The joining member is exempt, however long its old socket has been silent.
    this.#leaves.sweep(connected)

    // A known session with the same credentials continues its membership. With other credentials,
    // the endpoint has left and is joining again.
    if (connected !== undefined) {
      if (equalBytes(connected.credentials, credentials)) {
        return this.#replaceSocket(connected, join)
      }

      this.#leaves.disconnect(connected, 'closed', { code: 'superseded' })
    }

    const reconnecting = this.#state.findReconnecting(join)
    if (reconnecting !== undefined) {
      if (equalBytes(reconnecting.member.credentials, credentials)) {
        return this.#readmit(reconnecting, join)
      }

      this.#leaves.endGracePeriod(reconnecting, 'closed')
    }

    if (this.#makePlaceFor(join.peer)) {
      this.#admit(join, credentials, accessFrame)
    } else {
      this.#context.emit({ kind: 'refuseJoin', code: 'room-full' })
    }
  }

  /**
   * Counts the reconnecting members from the same IP address, apart from the one that is joining
   * now. They have no sockets, but their places still count against that address's limit.
   */
  #countReconnectingFrom({ hash }: IpAllowance, join: JoinFrame): number {
    const joinersRecord = this.#state.findReconnecting(join)
    const reserved = [...this.#state.reconnecting()].filter(
      (record) =>
        record !== joinersRecord && record.ipHash === hash && record.untilMs > this.#context.nowMs,
    )

    return reserved.length
  }

  /** Returns false if the room is full, or if the peer has too many connections. */
  #makePlaceFor(peer: Uint8Array): boolean {
    const connectedCount = this.#connected.ofPeer(peer).length
    if (connectedCount >= CONNECTIONS_OF_PEER_MAX) {
      return false
    }

    // A tab that keeps crashing leaves reconnecting sessions behind, which could use up its peer's
    // connection limit. At that limit, we therefore end the oldest such session.
    const reconnecting = this.#state.reconnectingOf(peer)
    const [oldest] = reconnecting
    if (oldest !== undefined && connectedCount + reconnecting.length >= CONNECTIONS_OF_PEER_MAX) {
      this.#leaves.endGracePeriod(oldest, 'timeout')
    }

    return this.#memberCount() < this.#context.config.peersMax
  }

  /** Begins a new membership. */
  #admit(join: JoinFrame, credentials: Uint8Array, accessFrame: Uint8Array): void {
    const { nowMs, emit } = this.#context

    // A small room forwards the newcomer's first handshake message, which saves it a round trip.
    const hello = this.#memberCount() < SMALL_ROOM_PEERS_MAX ? join.hello : NO_BYTES

    // Copy the fields, because views would keep the whole join in memory, including its hello.
    const entry: RosterMember = {
      address: memberAddress(this.#findFreeSlot(), join.session),
      peer: join.peer.slice(),
      session: join.session.slice(),
      joinPosition: this.#state.position + 1,
      connectedAtMs: this.#issueConnectedAtMs(join),
      credentials: credentials.slice(),
      metadata: join.metadata.slice(),
    }

    const member = newMember(entry, nowMs)
    this.#state.addConnected(member)

    // The log omits the metadata, because its readers find the current value in the roster. It
    // keeps the member's rights, which are replayed ahead of its join.
    const withoutMetadata = { ...entry, metadata: NO_BYTES }
    const frame = encode({ kind: 'joined', member: withoutMetadata, hello: NO_BYTES })
    this.#state.append({ kind: 'join', frame, accessFrame }, nowMs, { savedWith: member })

    emit({ kind: 'accept', member })
    this.#sendWelcome(member, join, { resumed: false, greeted: hello.length > 0 })
    this.#sendToOthers(member, encode({ kind: 'joined', member, hello }))
  }

  /** Continues the membership of a member that returns within its grace period. */
  #readmit(record: ReconnectingMember, join: JoinFrame): void {
    const { nowMs } = this.#context
    const connectedAtMs = this.#issueConnectedAtMs(join)
    const member = newMember({ ...record.member, connectedAtMs }, nowMs)

    this.#state.removeReconnecting(record)
    this.#state.addConnected(member)
    this.#resume(member, join)
  }

  /** Moves a member to a new socket before the room has noticed that the old one is lost. */
  #replaceSocket(member: ConnectedMember, join: JoinFrame): void {
    // The room's timeouts count from `joinedAtMs` until the new socket pings. With the old value,
    // the next sweep would treat the member as silent.
    member.joinedAtMs = this.#context.nowMs

    // The member may have told the others that it lost its socket. In the choice of a host, it
    // therefore ranks as newly connected.
    member.connectedAtMs = this.#issueConnectedAtMs(join)
    this.#resume(member, join)
  }

  /**
   * Clients choose the member with the lowest `connectedAtMs`, also called its *term*, as their
   * host, so each new value must exceed all earlier ones. A restarted room has forgotten those,
   * which is why the join carries the highest term that its client has seen.
   */
  #issueConnectedAtMs(join: JoinFrame): number {
    return this.#state.issueTerm(join.membership?.term ?? 0, this.#context.nowMs)
  }

  #resume(member: ConnectedMember, join: JoinFrame): void {
    const { originBytes, emit } = this.#context

    // In some rooms, the edge writes the client's location into the first `originBytes` of the
    // metadata. The member keeps its original location, so we replace only the rest.
    const clientMetadata = join.metadata.subarray(originBytes)
    setMetadata(member, clientMetadata, originBytes)

    emit({ kind: 'accept', member })
    this.#sendWelcome(member, join, { resumed: true, greeted: false })
    this.#sendToOthers(member, encode({ kind: 'returned', member }))
  }

  #sendWelcome(member: ConnectedMember, join: JoinFrame, flags: WelcomeFlags): void {
    const { config, state, replayBudget, nowMs, emit } = this.#context
    const roster = [...this.#rosterFor(member)]
    const context = { config, state, roster, replayBudget, nowMs }

    for (const frame of welcomeFrames(context, member, join, flags)) {
      emit({ kind: 'send', to: member, frame })
    }
  }

  /** Lists the other members. If the edge adds locations, a member gets its own entry too. */
  *#rosterFor(member: ConnectedMember): Iterable<RosterMember> {
    if (this.#context.originBytes > 0) {
      yield createOwnEntry(member)
    }

    for (const other of this.#connected.all()) {
      if (other !== member) {
        yield other
      }
    }

    for (const record of this.#state.reconnecting()) {
      yield record.member
    }
  }

  /**
   * Returns the lowest free index in the table of members, which becomes part of the newcomer's
   * address. One always exists, because `peersMax` is below the number of slots. A slot that was
   * freed during this very join counts as taken, since frames to its member may be in flight.
   */
  #findFreeSlot(): number {
    let slot = 0
    while (this.#context.directory.isSlotTaken(slot) || this.#state.isSlotReserved(slot)) {
      slot++
    }

    return slot
  }

  #sendToOthers(except: ConnectedMember, frame: Uint8Array): void {
    this.#context.emit({ kind: 'sendAll', except, frame, lossy: false })
  }

  #memberCount(): number {
    return this.#connected.all().length + this.#state.reconnectingCount
  }
}
