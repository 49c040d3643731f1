// Encrypts and decrypts the frames that carry room-wide messages in a large room. This module is
// loaded on first use.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { type BroadcastEffect, roomTag } from '../../../protocol/core/group-encryption/frames.ts'
import {
  GroupSession,
  roomOfService,
} from '../../../protocol/core/group-encryption/group-session.ts'
import { type Alarm, nowMs, setAlarm } from '../base/clock.ts'
import { openEd25519 } from '../base/ed25519.ts'
import { loadPersistently } from '../base/lazy-code.ts'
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
    sendUnordered(
      member: string,
      bytes: Uint8Array,
      options: object,
      lane: 'service',
    ): Promise<unknown>
  }
  receive(from: Endpoint, bytes: Uint8Array): void
  lost(member: string): void
}

/**
 * Loads what broadcasts and presence need for their cryptography. Resolves to undefined if the room
 * ends before Ed25519 has loaded.
 */
export async function openRoomContext(
  { suite, network }: ClientParts,
  { machine, name }: RoomConnection,
) {
  const ed25519 = await loadPersistently(openEd25519, () => machine.state === 'ended')
  return ed25519 && { suite, ed25519, tag: await roomTag(suite.hash, network, name) }
}

export class Broadcasts {
  readonly #session: GroupSession
  readonly #port: BroadcastPort
  readonly #client: BroadcastOwner
  /** The session's name for each current member, by connection id. */
  readonly #names = new Map<string, string>()
  #alarm: Alarm | undefined
  #isClosed = false

  private constructor(session: GroupSession, port: BroadcastPort, client: BroadcastOwner) {
    this.#session = session
    this.#port = port
    this.#client = client
  }

  /** Resolves to undefined if the room ends before Ed25519 has loaded. */
  static async open(
    client: BroadcastOwner,
    members: readonly Endpoint[],
    port: BroadcastPort,
  ): Promise<Broadcasts | undefined> {
    const context = await openRoomContext(client.parts, port.connection)
    if (context === undefined) return undefined
    const broadcasts = new Broadcasts(
      new GroupSession(context, nameOf(client.parts.identity)),
      port,
      client,
    )
    for (const member of members) broadcasts.arrived(member)
    return broadcasts
  }

  /** Identifies the room in key messages between members. */
  get tag(): string {
    return this.#session.tag
  }

  arrived(member: Endpoint): void {
    this.#names.set(member.connectionId, nameOf(member))
    void this.#perform(this.#session.arrived(nameOf(member), nowMs()))
  }

  departed(member: string): void {
    void this.#perform(this.#session.departed(this.#names.get(member) ?? '', nowMs()))
    this.#names.delete(member)
  }

  /**
   * Resolves once the frame has been handed to the room, which later confirms delivery using
   * `token`.
   */
  send(bytes: Uint8Array, token: number): Promise<void> {
    return this.#perform(this.#session.broadcast(bytes, nowMs()), token)
  }

  receive(from: Endpoint, payload: Uint8Array): void {
    void this.#perform(this.#session.receiveFrame(nameOf(from), payload, nowMs()))
  }

  /**
   * Receives a key exchange message over the link to a member. Resolves once the message has been
   * processed.
   */
  receiveFromLink(from: Endpoint, bytes: Uint8Array): Promise<void> {
    return this.#perform(this.#session.receiveService(nameOf(from), bytes, nowMs()))
  }

  /**
   * Resolves when the frames that have arrived so far are delivered or dropped, or are waiting for
   * a key.
   */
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
    const { connection } = this.#port
    for (const effect of await call) {
      if (this.#isClosed) return
      if (effect.kind === 'toRoom') {
        const turn = this.#client.links.settings.shaper?.broadcastTurn(effect.payload.length)
        if (turn !== undefined) await turn
        if (!this.#isClosed)
          connection.dispatch({ kind: 'broadcast', token, payload: effect.payload })
      } else if (effect.kind === 'toMember') this.#sendToMember(effect.member, effect.bytes)
      else if (effect.kind === 'deliver') {
        const from = this.#linkOf(effect.from)
        if (from !== undefined) this.#port.receive(from, effect.data)
      } else {
        this.#client.dropped(effect.reason)
        this.#port.lost(connectionIdOf(effect.from))
      }
    }
    this.#setAlarm()
  }

  /**
   * If a key is lost, the member requests it again, along with the messages that it could not
   * decrypt.
   */
  #sendToMember(name: string, bytes: Uint8Array): void {
    const failed = () => this.#client.dropped('key-unsent')
    if (this.#linkOf(name) === undefined) return failed()
    this.#port.delivery.sendUnordered(connectionIdOf(name), bytes, {}, 'service').catch(failed)
  }

  #linkOf(name: string): Endpoint | undefined {
    const link = this.#client.links.all.get(connectionIdOf(name))
    return link && nameOf(link) === name ? link : undefined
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

/**
 * Keys belong to a peer id as well as to a connection id. Otherwise a member could send us a key,
 * and the edge could then reassign that member's connection id to another peer, in whose name the
 * key would sign.
 */
const nameOf = ({ id, connectionId }: Endpoint) => `${connectionId} ${id}`
const connectionIdOf = (name: string) => name.slice(0, name.indexOf(' '))

interface KeyReceiver extends Pick<BroadcastOwner, 'dropped'> {
  readonly views: ReadonlyMap<
    string,
    { readonly delivery: { openBroadcasts(): Promise<Broadcasts | undefined> } }
  >
}

/** Routes a member's broadcast key message to the room that it refers to. */
export async function receiveKey(
  client: KeyReceiver,
  from: Endpoint,
  bytes: Uint8Array,
): Promise<void> {
  const tag = roomOfService(bytes)
  for (const { delivery } of client.views.values()) {
    const broadcasts = await delivery.openBroadcasts()
    if (broadcasts !== undefined && broadcasts.tag === tag)
      return broadcasts.receiveFromLink(from, bytes)
  }
  client.dropped('wrong-room') // We may have left that room.
}
