// Runs the unchanged room machine in memory, with plain values in place of a Durable Object's
// sockets, attachments and storage.

import { DropCounts } from '../../protocol/core/base/drops.ts'
import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  CLOSE_RECONNECTING,
  REFUSAL,
  type RefusalCode,
} from '../../protocol/core/wire/frame-registry.ts'
import { encode, type JoinFrame } from '../../protocol/core/wire/frames.ts'
import type { RoomConfig } from '../../protocol/rooms/server/config.ts'
import type {
  MemberDirectory,
  RoomEffect,
  RoomInput,
} from '../../protocol/rooms/server/host-interface.ts'
import { UNREAD_BYTES_CEILING, UNREAD_BYTES_MAX } from '../../protocol/rooms/server/limits.ts'
import { RoomMachine } from '../../protocol/rooms/server/machine.ts'
import {
  addressSlot,
  type Member,
  packMember,
  unpackMember,
} from '../../protocol/rooms/server/member.ts'

/**
 * The room's end of a socket. The receiver must copy each message, because a broadcast sends the
 * same array to all.
 */
export interface RoomSocketPort {
  send(message: Uint8Array): void
  close(code: number, reason: string): void
}

interface Connection {
  member: Member
  readonly socket: RoomSocketPort
  attachment: Uint8Array
  lastPingMs: number
  unreadBytes: number
}

export class RoomHost implements MemberDirectory {
  readonly drops = new DropCounts()
  readonly rows = new Map<number, Uint8Array>()
  /** Counts writes, deletions and alarms, as Cloudflare does. */
  rowsWritten = 0
  hasStorage = false
  alarmAtMs: number | undefined
  readonly #config: RoomConfig
  readonly #connections = new Map<RoomSocketPort, Connection>()
  readonly #bySlot = new Map<number, Connection>()
  /** Called with each effect, for tests that check the machine's decisions. */
  readonly #onEffect: (effect: RoomEffect) => void
  #machine: RoomMachine

  constructor(config: RoomConfig, onEffect: (effect: RoomEffect) => void = () => {}) {
    this.#config = config
    this.#onEffect = onEffect
    this.#machine = new RoomMachine(this, config)
  }

  connect(socket: RoomSocketPort, join: JoinFrame, nowMs: number): void {
    this.#receive({ kind: 'join', join }, nowMs, socket)
  }

  /** The room takes ownership of these bytes, and modifies them in place. */
  message(socket: RoomSocketPort, bytes: Uint8Array, nowMs: number): void {
    const from = this.#connections.get(socket)?.member
    if (from !== undefined) {
      this.#receive({ kind: 'message', from, bytes }, nowMs)
    }
  }

  text(socket: RoomSocketPort, text: string, nowMs: number): void {
    const from = this.#connections.get(socket)?.member
    if (from !== undefined) {
      this.#receive({ kind: 'text', from, length: text.length }, nowMs)
    }
  }

  /** Records the time of a ping, as the platform does without waking the object. */
  ping(socket: RoomSocketPort, nowMs: number): void {
    const connection = this.#connections.get(socket)
    if (connection !== undefined) {
      connection.lastPingMs = nowMs
    }
  }

  gone(socket: RoomSocketPort, isLeaving: boolean, nowMs: number): void {
    this.closed(socket, isLeaving ? CLOSE_NORMAL : CLOSE_RECONNECTING, nowMs)
  }

  closed(socket: RoomSocketPort, code: number, nowMs: number): void {
    const member = this.#connections.get(socket)?.member
    if (member !== undefined) {
      this.#receive({ kind: 'socketClosed', member, code }, nowMs)
    }
  }

  ban(peer: Uint8Array, nowMs: number): void {
    for (const member of this.ofPeer(peer)) {
      this.#receive({ kind: 'evict', member, code: 'blacklisted', retryAfterMs: 0 }, nowMs)
    }

    this.#receive({ kind: 'ban', peer }, nowMs)
  }

  /** Passes any other input to the machine. */
  dispatch(input: RoomInput, nowMs: number): void {
    this.#receive(input, nowMs)
  }

  fireAlarmIfDue(nowMs: number): void {
    if (this.alarmAtMs !== undefined && this.alarmAtMs <= nowMs) {
      this.alarmAtMs = undefined
      this.#receive({ kind: 'alarm' }, nowMs)
      this.hasStorage = this.rows.size > 0
    }
  }

  /** Evicts the object from memory and restores it, using only what the machine has saved. */
  evict(): void {
    for (const connection of this.#connections.values()) {
      const member = unpackMember(connection.attachment.slice())
      if (member === undefined) {
        throw new Error('a serialized member could not be deserialized')
      }

      connection.member = member
    }

    this.#machine = new RoomMachine(this, this.#config)
  }

  /**
   * Simulates a crash of the object. Every socket breaks without a close frame, and only the
   * storage remains.
   */
  crash(): RoomSocketPort[] {
    const broken = [...this.#connections.keys()]
    this.#connections.clear()
    this.#bySlot.clear()
    this.#machine = new RoomMachine(this, this.#config)

    return broken
  }

  get count(): number {
    return this.#connections.size
  }

  at(address: number): Member | undefined {
    const member = this.#bySlot.get(addressSlot(address))?.member
    return member?.address === address ? member : undefined
  }

  ofPeer(peer: Uint8Array): readonly Member[] {
    return [...this.all()].filter((member) => equalBytes(member.peer, peer))
  }

  isSlotTaken(slot: number): boolean {
    return this.#bySlot.has(slot)
  }

  *all(): Iterable<Member> {
    for (const connection of this.#connections.values()) {
      yield connection.member
    }
  }

  lastPingMs(member: Member): number {
    return Math.max(this.#findConnection(member)?.lastPingMs ?? 0, member.joinedAtMs)
  }

  unreadBytes(member: Member): number {
    return this.#findConnection(member)?.unreadBytes ?? 0
  }

  getAccessFrame(_member: Member): Uint8Array {
    return NO_BYTES
  }

  maySend(): boolean {
    return true
  }

  accessCheckAtMs(): number {
    return Number.POSITIVE_INFINITY
  }

  getIpHash(): string {
    return ''
  }

  loadAbsent(): Member[] {
    return [...this.rows.values()].map((record) => unpackMember(record) as Member)
  }

  #receive(input: RoomInput, nowMs: number, joining?: RoomSocketPort): void {
    for (const effect of this.#machine.receive(input, nowMs)) {
      this.#onEffect(effect)
      this.#perform(effect, nowMs, joining)
    }
  }

  #perform(effect: RoomEffect, nowMs: number, joining: RoomSocketPort | undefined): void {
    switch (effect.kind) {
      case 'accept':
        if (joining === undefined) {
          throw new Error('the room accepted a member that has no socket')
        }
        return this.#add(effect.member, joining)

      case 'refuseJoin':
        if (joining !== undefined) {
          refuseAndClose(joining, effect.code)
        }
        return

      case 'send':
        return this.#send(this.#findConnection(effect.to), effect.frame, nowMs)

      case 'sendAll':
        for (const connection of [...this.#connections.values()]) {
          if (connection.member === effect.except) {
            continue
          }

          if (effect.lossy && connection.unreadBytes + effect.frame.length > UNREAD_BYTES_MAX) {
            continue
          }

          this.#send(connection, effect.frame, nowMs)
        }

        return

      case 'remove': {
        const connection = this.#findConnection(effect.member)
        if (connection === undefined) {
          return
        }

        this.#remove(connection)

        if (effect.code !== undefined) {
          refuseAndClose(connection.socket, effect.code)
        }

        return
      }

      case 'reduceUnread': {
        const connection = this.#findConnection(effect.member)
        if (connection !== undefined) {
          connection.unreadBytes = Math.max(0, connection.unreadBytes - effect.bytes)
        }

        return
      }

      case 'save': {
        const connection = this.#findConnection(effect.member)
        if (connection !== undefined) {
          connection.attachment = packMember(effect.member)
        }

        return
      }

      case 'putRow':
        this.rows.set(effect.member.address, effect.record)
        this.hasStorage = true
        this.rowsWritten++
        return

      case 'deleteRow':
        this.rows.delete(effect.address)
        this.rowsWritten++
        return

      case 'setAlarm':
        this.alarmAtMs = effect.atMs
        this.rowsWritten++
        return

      case 'drop':
        return this.drops.count(effect.reason)
    }
  }

  #send(connection: Connection | undefined, frame: Uint8Array, nowMs: number): void {
    if (connection === undefined || this.#connections.get(connection.socket) !== connection) {
      return
    }

    connection.unreadBytes += frame.length
    connection.socket.send(frame)

    if (connection.unreadBytes > UNREAD_BYTES_CEILING) {
      this.#receive({ kind: 'slowReader', member: connection.member }, nowMs)
    }
  }

  #add(member: Member, socket: RoomSocketPort): void {
    const replaced = this.#bySlot.get(addressSlot(member.address))
    if (replaced !== undefined) {
      this.#remove(replaced)
      refuseAndClose(replaced.socket, 'superseded')
    }

    const connection = {
      member,
      socket,
      attachment: packMember(member),
      lastPingMs: 0,
      unreadBytes: 0,
    }

    this.#connections.set(socket, connection)
    this.#bySlot.set(addressSlot(member.address), connection)
  }

  #remove(connection: Connection): void {
    this.#connections.delete(connection.socket)
    this.#bySlot.delete(addressSlot(connection.member.address))
  }

  #findConnection(member: Member): Connection | undefined {
    const connection = this.#bySlot.get(addressSlot(member.address))
    return connection?.member === member ? connection : undefined
  }
}

function refuseAndClose(socket: RoomSocketPort, code: RefusalCode): void {
  socket.send(encode({ kind: 'refusal', code, refusedType: 0, retryAfterMs: 0 }))
  socket.close(CLOSE_CODE_BASE + REFUSAL[code], code)
}
