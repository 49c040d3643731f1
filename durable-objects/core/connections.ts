// The members of a room, each with its socket. Sockets keep the members' records in their attachments, also while the object sleeps. This
// file caches those that are needed: to relay one frame in a room of 1,000, it reads two attachments.

import { peerIdText } from '../../protocol/core/peer-id.ts'
import { isRegion, type Region } from '../../protocol/core/regions.ts'
import type { Members } from '../../protocol/core/room/machine.ts'
import { type Member, packMember, unpackMember } from '../../protocol/core/room/member.ts'
import { REGION_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { slotOf } from '../../protocol/core/wire/member-address.ts'

export interface Connection {
  readonly member: Member
  socket: WebSocket
  /** Bytes sent that the member has not reported as read. Lost when the object sleeps: by then the member has read them, or is gone. */
  unreadBytes: number
  /** Frames waiting to leave together (frame-batcher.ts). */
  queue: Uint8Array[]
  /** The last event in which the member was sent something. */
  turn: number
  /** True if the attachment is older than the member's record. */
  stale: boolean
  /** The buffer of the last attachment, to be used again. Members that only listen have none. */
  record: Uint8Array | undefined
}

export class Connections implements Members {
  readonly #ctx: DurableObjectState
  readonly #bySocket = new Map<WebSocket, Connection>()
  readonly #bySlot = new Map<number, Connection>()
  #complete = false

  constructor(ctx: DurableObjectState) {
    this.#ctx = ctx
  }

  get count(): number {
    return this.every().size
  }

  at(address: number): Member | undefined {
    const member = this.#atSlot(slotOf(address))?.member
    return member?.address === address ? member : undefined
  }

  ofPeer(peer: Uint8Array): readonly Member[] {
    if (this.count === 0) return []
    return this.#ctx.getWebSockets(peerTag(peer)).flatMap((socket) => this.of(socket)?.member ?? [])
  }

  slotTaken(slot: number): boolean {
    this.every()
    return this.#bySlot.has(slot)
  }

  *all(): Iterable<Member> {
    for (const connection of this.every().values()) yield connection.member
  }

  lastPingMs(member: Member): number {
    const connection = this.connectionOf(member)
    const pinged = connection && this.#ctx.getWebSocketAutoResponseTimestamp(connection.socket)
    return Math.max(pinged?.getTime() ?? 0, member.joinedAtMs)
  }

  unreadBytes(member: Member): number {
    return this.connectionOf(member)?.unreadBytes ?? 0
  }

  /** Returns undefined if the member was removed. Messages that still come from the socket are ignored. */
  of(socket: WebSocket): Connection | undefined {
    return this.#bySocket.get(socket) ?? this.#load(socket)
  }

  connectionOf(member: Member): Connection | undefined {
    return this.#bySlot.get(slotOf(member.address))
  }

  every(): ReadonlyMap<WebSocket, Connection> {
    if (!this.#complete) {
      for (const socket of this.#ctx.getWebSockets()) this.of(socket)
      this.#complete = true
    }
    return this.#bySocket
  }

  regionOf(member: Member): Region | '' {
    const socket = this.connectionOf(member)?.socket
    const tag = socket && this.#ctx.getTags(socket).find((each) => each.startsWith(REGION_TAG))
    const region = tag?.slice(REGION_TAG.length) ?? ''
    return isRegion(region) ? region : ''
  }

  /** Accepts the socket as the member's. Returns the socket that it replaces, if any. */
  add(member: Member, socket: WebSocket, tags: readonly string[] = []): WebSocket | undefined {
    const before = this.connectionOf(member)?.socket
    if (before !== undefined) this.#forget(before)
    this.#ctx.acceptWebSocket(socket, [slotTag(slotOf(member.address)), peerTag(member.peer), ...tags])
    this.#cache(newConnection(member, socket))
    socket.serializeAttachment(packMember(member))
    return before
  }

  remove(member: Member): WebSocket | undefined {
    const connection = this.connectionOf(member)
    if (connection?.member !== member) return undefined
    this.#bySlot.delete(slotOf(member.address))
    this.#forget(connection.socket)
    return connection.socket
  }

  save(connection: Connection): void {
    connection.stale = false
    connection.record = packMember(connection.member, connection.record)
    connection.socket.serializeAttachment(connection.record)
  }

  #atSlot(slot: number): Connection | undefined {
    const connection = this.#bySlot.get(slot)
    if (connection !== undefined || this.#complete) return connection
    for (const socket of this.#ctx.getWebSockets(slotTag(slot))) this.of(socket)
    return this.#bySlot.get(slot)
  }

  #load(socket: WebSocket): Connection | undefined {
    const record: unknown = socket.deserializeAttachment()
    const member = record instanceof Uint8Array ? unpackMember(record) : undefined
    if (member === undefined) return undefined
    return this.#cache(newConnection(member, socket))
  }

  #cache(connection: Connection): Connection {
    this.#bySocket.set(connection.socket, connection)
    this.#bySlot.set(slotOf(connection.member.address), connection)
    return connection
  }

  /** Deletes the attachment too, or the object would restore the member when it wakes. */
  #forget(socket: WebSocket): void {
    this.#bySocket.delete(socket)
    socket.serializeAttachment(null)
  }
}

function newConnection(member: Member, socket: WebSocket): Connection {
  return {
    member,
    socket,
    unreadBytes: 0,
    queue: [],
    turn: 0,
    stale: false,
    record: undefined,
  }
}

/** Regions are in tags, because attachments are written again with each message. */
const REGION_TAG = 'region:'
export function regionTags(headers: Headers): readonly string[] {
  const region = headers.get(REGION_HEADER) ?? ''
  return region === '' ? [] : [REGION_TAG + region]
}

// Tags find one socket among a thousand without reading attachments.
function slotTag(slot: number): string {
  return `slot:${slot}`
}

function peerTag(peer: Uint8Array): string {
  return `peer:${peerIdText(peer)}`
}
