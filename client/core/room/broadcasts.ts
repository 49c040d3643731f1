// Encrypts and decrypts the frames that carry room-wide messages in a large room. This module is loaded on first use.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { BroadcastEffect } from '../../../protocol/core/group-encryption/frames.ts'
import { GroupSession, roomOfService } from '../../../protocol/core/group-encryption/group-session.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { Endpoint } from '../base/types.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'

export interface BroadcastOwner {
  readonly parts: ClientParts
  readonly links: Links
  dropped(reason: DropReason): void
}

/** Members are identified by their connection ids. */
interface BroadcastPort {
  sendToMember(member: string, bytes: Uint8Array): void
  sendToRoom(payload: Uint8Array, token: number): void
  receive(member: string, bytes: Uint8Array): void
  dropped(member: string, reason: DropReason): void
}

export class Broadcasts {
  readonly #session: GroupSession
  readonly #port: BroadcastPort
  #alarm: Alarm | undefined
  #isClosed = false

  private constructor(session: GroupSession, port: BroadcastPort) {
    this.#session = session
    this.#port = port
  }

  static async open(
    { suite, network, identity }: ClientParts,
    room: string,
    members: readonly string[],
    port: BroadcastPort,
  ): Promise<Broadcasts> {
    const broadcasts = new Broadcasts(
      await GroupSession.open(suite, { network, room, self: identity.connectionId }),
      port,
    )
    for (const member of members) broadcasts.arrived(member)
    return broadcasts
  }

  /** Identifies the room in key messages between members. */
  get tag(): string {
    return this.#session.tag
  }

  arrived(member: string): void {
    void this.#perform(this.#session.arrived(member, nowMs()))
  }

  departed(member: string): void {
    void this.#perform(this.#session.departed(member, nowMs()))
  }

  /** Resolves once the frame has been handed to the room, which later confirms delivery using `token`. */
  send(bytes: Uint8Array, token: number): Promise<void> {
    return this.#perform(this.#session.broadcast(bytes, nowMs()), token)
  }

  receive(from: string, payload: Uint8Array): void {
    void this.#perform(this.#session.receiveFrame(from, payload, nowMs()))
  }

  /** Receives a key exchange message over the link to a member. Resolves once the message has been processed. */
  receiveFromLink(from: string, bytes: Uint8Array): Promise<void> {
    return this.#perform(this.#session.receiveService(from, bytes, nowMs()))
  }

  /** Resolves when the frames that have arrived so far are delivered or dropped, or are waiting for a key. */
  drain(): Promise<void> {
    return this.#perform(this.#session.wake(nowMs()))
  }

  close(): void {
    this.#isClosed = true
    this.#alarm?.cancel()
    this.#session.close()
  }

  /** The session's calls resolve in the order in which they were made. */
  async #perform(call: Promise<readonly BroadcastEffect[]>, token = 0): Promise<void> {
    const effects = await call
    if (this.#isClosed) return
    for (const effect of effects) {
      if (effect.kind === 'toMember') this.#port.sendToMember(effect.member, effect.bytes)
      else if (effect.kind === 'toRoom') this.#port.sendToRoom(effect.payload, token)
      else if (effect.kind === 'deliver') this.#port.receive(effect.from, effect.data)
      else this.#port.dropped(effect.from, effect.reason)
    }
    this.#setAlarm()
  }

  #setAlarm(): void {
    const atMs = this.#isClosed ? undefined : this.#session.wakeAtMs
    if (this.#alarm?.atMs === atMs) return
    this.#alarm?.cancel()
    this.#alarm = atMs === undefined ? undefined : setAlarm(atMs, () => this.#wake())
  }

  #wake(): void {
    this.#alarm = undefined
    void this.#perform(this.#session.wake(nowMs()))
  }
}

interface KeyReceiver extends Pick<BroadcastOwner, 'dropped'> {
  readonly views: ReadonlyMap<
    string,
    { readonly delivery: { openBroadcasts(): Promise<Broadcasts | undefined> } }
  >
}

/** Routes a member's broadcast key message to the room that it refers to. */
export async function receiveKey(client: KeyReceiver, from: Endpoint, bytes: Uint8Array): Promise<void> {
  const tag = roomOfService(bytes)
  for (const { delivery } of client.views.values()) {
    const broadcasts = await delivery.openBroadcasts()
    if (broadcasts !== undefined && broadcasts.tag === tag)
      return broadcasts.receiveFromLink(from.connectionId, bytes)
  }
  client.dropped('wrong-room') // We may have left that room.
}
