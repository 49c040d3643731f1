// Encrypts and decrypts the frames that carry room-wide messages in a large room. This module is loaded on first use.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { BroadcastEffect } from '../../../protocol/core/group-encryption/frames.ts'
import { GroupSession, roomOfService } from '../../../protocol/core/group-encryption/group-session.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import type { Endpoint } from '../base/types.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'
import type { RoomConnection } from './room-connection.ts'

export interface BroadcastOwner {
  readonly parts: ClientParts
  readonly links: Links
  dropped(reason: DropReason): void
}

/** Members are identified by their connection ids. */
interface BroadcastPort {
  readonly connection: RoomConnection
  readonly delivery: {
    sendUnordered(member: string, bytes: Uint8Array, options: object, lane: 'service'): Promise<unknown>
  }
  receive(from: Endpoint, bytes: Uint8Array): void
  lost(member: string): void
}

export class Broadcasts {
  readonly #session: GroupSession
  readonly #port: BroadcastPort
  readonly #client: BroadcastOwner
  #alarm: Alarm | undefined
  #isClosed = false

  private constructor(session: GroupSession, port: BroadcastPort, client: BroadcastOwner) {
    this.#session = session
    this.#port = port
    this.#client = client
  }

  static async open(
    client: BroadcastOwner,
    members: readonly string[],
    port: BroadcastPort,
  ): Promise<Broadcasts> {
    const { suite, network, identity } = client.parts
    const scope = { network, room: port.connection.name, self: identity.connectionId }
    const broadcasts = new Broadcasts(await GroupSession.open(suite, scope), port, client)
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
    const { links } = this.#client
    const { connection, delivery } = this.#port
    for (const effect of await call) {
      if (this.#isClosed) return
      if (effect.kind === 'toRoom') {
        const turn = links.settings.shaper?.broadcastTurn(effect.payload.length)
        if (turn !== undefined) await turn
        if (!this.#isClosed) connection.dispatch({ kind: 'broadcast', token, payload: effect.payload })
      } else if (effect.kind === 'toMember')
        // If a key is lost, the member requests the key again, along with the messages that it could not decrypt.
        delivery.sendUnordered(effect.member, effect.bytes, {}, 'service').catch(() => {})
      else if (effect.kind === 'deliver') {
        const from = links.all.get(effect.from)
        if (from !== undefined) this.#port.receive(from, effect.data)
      } else {
        this.#client.dropped(effect.reason)
        this.#port.lost(effect.from)
      }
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
