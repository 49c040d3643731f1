// Tracks the members of a signaling room and their sockets. The room's state machine looks up
// members here, through the `MemberDirectory` interface, and signaling-room.ts adds, saves and
// removes them as the machine instructs.
//
// Each socket has an *attachment*, a small value that the platform keeps while the object
// hibernates. It holds the member's record, and a text *note* that the monitoring feature uses for
// its metrics.
//
// A member is found by its *address*, a number that identifies it within the room. The address
// contains the number of the member's *slot*. Slots are reused after a member leaves, so a lookup
// by slot may find a later member. If the edge has access control, each member also has a *lease*,
// which holds its rights.

import type { Lease } from '../../protocol/core/access/lease.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import { isRegion, type Region } from '../../protocol/core/edge/regions.ts'
import type { MemberDirectory } from '../../protocol/core/room/server/host-interface.ts'
import {
  type ConnectedMember,
  packMember,
  RECORD_VERSION,
  unpackMember,
} from '../../protocol/core/room/server/member.ts'
import { REGION_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { DENIED, type RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { addressSlot } from '../../protocol/core/wire/member-address.ts'
import { LeasedSockets, type LeaseOptions } from './leased-sockets.ts'
import type { SocketSettings } from './sockets.ts'
import type { Upgrade } from './upgrade.ts'

/** What is on its way to one member. Only frame-batcher.ts changes these fields. */
interface Outgoing {
  /**
   * Bytes that the member has not yet acknowledged. Hibernation resets the count, but by then the
   * member has either read those bytes or disconnected.
   */
  unreadBytes: number
  /** Frames waiting to be sent as one message. */
  queue: Uint8Array[]
  /** True if the next flush includes this connection. */
  isInNextFlush: boolean
  /** The sequence number of the last event in which a frame was sent to the member. */
  lastEventNumber: number
  /** True if the member's record has changed since it was last saved to the attachment. */
  needsSaving: boolean
}

/** A member and its socket. */
export interface Connection extends Outgoing {
  readonly member: ConnectedMember
  readonly socket: WebSocket
  /**
   * The buffer of the last saved attachment, kept for reuse. It stays undefined until the
   * attachment first changes.
   */
  record: Uint8Array | undefined
}

export class Connections implements MemberDirectory {
  readonly sockets: LeasedSockets<Connection>
  readonly #ctx: DurableObjectState
  readonly #bySlot = new Map<number, Connection>()
  readonly #notes = new WeakMap<ConnectedMember, string>()
  /** Each member's latest socket, whose tags are still needed just after the member has left. */
  readonly #lastSockets = new WeakMap<ConnectedMember, WebSocket>()

  /** `beforeClose` must pass the closure to the room's machine, which then removes the member. */
  constructor(
    ctx: DurableObjectState,
    env: SocketSettings,
    callbacks: Omit<LeaseOptions<Connection>, 'binding' | 'version' | 'restore'>,
  ) {
    this.#ctx = ctx
    this.sockets = new LeasedSockets(ctx, env, {
      binding: 'ROOMS',
      version: RECORD_VERSION,
      restore: (attachment, socket) => this.#restore(attachment, socket),
      ...callbacks,
    })
  }

  get count(): number {
    return this.sockets.all.size
  }

  get bySocket(): ReadonlyMap<WebSocket, Connection> {
    return this.sockets.all
  }

  at(address: number): ConnectedMember | undefined {
    const member = this.#findBySlot(addressSlot(address))?.member
    return member?.address === address ? member : undefined
  }

  ofPeer(peer: Uint8Array): readonly ConnectedMember[] {
    if (this.count === 0) {
      return []
    }

    return this.sockets
      .find('peer', toBase64url(peer))
      .flatMap((socket) => this.sockets.getState(socket)?.member ?? [])
  }

  isSlotTaken(slot: number): boolean {
    // After waking, `#bySlot` is complete only once every socket has been restored.
    this.sockets.restoreAll()
    return this.#bySlot.has(slot)
  }

  *all(): Iterable<ConnectedMember> {
    for (const connection of this.sockets.all.values()) {
      yield connection.member
    }
  }

  /** Returns the time of the member's last ping, or of its join if that is later. */
  lastPingMs(member: ConnectedMember): number {
    const connection = this.connectionOf(member)
    const pingedAt = connection && this.#ctx.getWebSocketAutoResponseTimestamp(connection.socket)
    return Math.max(pingedAt?.getTime() ?? 0, member.joinedAtMs)
  }

  unreadBytes(member: ConnectedMember): number {
    return this.connectionOf(member)?.unreadBytes ?? 0
  }

  leaseOf(member: ConnectedMember): Lease | undefined {
    const socket = this.connectionOf(member)?.socket
    return socket && this.sockets.leaseOf(socket)
  }

  /** Returns the frame that announces the member's rights, or no bytes if it has no lease. */
  getAccess(member: ConnectedMember): Uint8Array {
    const lease = this.leaseOf(member)
    return lease === undefined ? NO_BYTES : encodeAccessFrame(member, lease)
  }

  maySend(member: ConnectedMember): boolean {
    const deniedRights = this.leaseOf(member)?.denied ?? 0
    return (deniedRights & DENIED.send) === 0
  }

  /** Returns the hash of the member's IP address, or an empty string if it is unknown. */
  getSourceHash(member: ConnectedMember): string {
    const socket = this.#lastSockets.get(member)
    // The socket's tag `address` is that hash, and not the member's address within the room.
    return (socket && this.sockets.tagsOf(socket).address) ?? ''
  }

  /** Returns the connection in the member's slot, which may by now belong to a later member. */
  connectionOf(member: ConnectedMember): Connection | undefined {
    return this.#bySlot.get(addressSlot(member.address))
  }

  regionOf(member: ConnectedMember): Region | '' {
    const socket = this.connectionOf(member)?.socket
    const region = String(socket && this.sockets.tagsOf(socket).region)
    return isRegion(region) ? region : ''
  }

  /** Returns the account whose storage budget pays for the writes that this member causes. */
  payerOf(member: ConnectedMember): Payer {
    const socket = this.#lastSockets.get(member)
    return socket && this.sockets.tagsOf(socket).payer
  }

  /** Accepts the member's socket, and closes the member's previous socket if there is one. */
  add(member: ConnectedMember, upgrade: Upgrade): Connection {
    const previous = this.connectionOf(member)
    if (previous !== undefined) {
      this.sockets.remove(previous.socket, 'superseded')
    }

    const connection = this.#createConnection(member, upgrade.socket)
    const tags = {
      slot: addressSlot(member.address),
      peer: toBase64url(member.peer),
      region: upgrade.headers.get(REGION_HEADER) || undefined,
      leaseId: toBase64url(member.session),
    }

    this.sockets.add(upgrade, connection, tags, [packMember(member)])
    return connection
  }

  remove({ member, socket }: Connection, code?: RefusalCode, retryAfterMs?: number): void {
    this.#bySlot.delete(addressSlot(member.address))
    this.sockets.remove(socket, code, retryAfterMs)
  }

  save(connection: Connection): void {
    connection.record = packMember(connection.member, connection.record)
    this.sockets.save(connection.socket, [connection.record, this.noteOf(connection.member)])
  }

  noteOf(member: ConnectedMember): string | undefined {
    return this.#notes.get(member)
  }

  saveNote(member: ConnectedMember, note: string): void {
    const connection = this.connectionOf(member)
    if (connection?.member !== member) {
      return
    }

    this.#notes.set(member, note)
    this.save(connection)
  }

  /** Rebuilds a connection after hibernation, from the attachment that `save` wrote. */
  #restore(attachment: unknown, socket: WebSocket): Connection | undefined {
    const [record, note] = attachment as [record: Uint8Array, note?: string]
    const member = unpackMember(record)
    if (member === undefined) {
      return undefined
    }

    if (note !== undefined) {
      this.#notes.set(member, note)
    }

    return this.#createConnection(member, socket)
  }

  /** Finds the connection in a slot. After hibernation, only that one socket is restored. */
  #findBySlot(slot: number): Connection | undefined {
    const connection = this.#bySlot.get(slot)
    if (connection !== undefined || this.sockets.isRestored) {
      return connection
    }

    const [socket] = this.sockets.find('slot', slot)
    return socket && this.sockets.getState(socket)
  }

  #createConnection(member: ConnectedMember, socket: WebSocket): Connection {
    const connection = {
      member,
      socket,
      unreadBytes: 0,
      queue: [],
      isInNextFlush: false,
      lastEventNumber: 0,
      needsSaving: false,
      record: undefined,
    }

    this.#bySlot.set(addressSlot(member.address), connection)
    this.#lastSockets.set(member, socket)
    return connection
  }
}

export function encodeAccessFrame(
  { session }: Pick<ConnectedMember, 'session'>,
  lease: Lease,
): Uint8Array {
  return encode({ kind: 'access', session, denied: lease.denied, user: lease.user })
}
