// A client in the simulation: the unchanged membership machine, and a link machine for each peer,
// wired together as in client/. Direct connections are created by the scenario
// (direct-connection.ts), because WebRTC negotiation is not simulated.

import { concat } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { DEPARTED_GRACE_MS, LINK_TTL_MS } from '../../protocol/core/link/limits.ts'
import {
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
} from '../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import { splitFrames } from '../../protocol/core/wire/batch.ts'
import { PAYLOAD_AT } from '../../protocol/core/wire/frame-registry.ts'
import { decode, type Lane } from '../../protocol/core/wire/frames.ts'
import type { EdgeNode } from './edge-node.ts'
import type { EncryptedLink } from './encrypted-link.ts'
import { type ClientKeys, createEncryptedLink } from './keyring.ts'
import { LinkHost, type LinkListener } from './link-host.ts'
import { MachineHost } from './machine-host.ts'
import type { Connection, ConnectionEnd } from './network.ts'
import type { Random } from './random.ts'
import { RosterView } from './roster-view.ts'
import type { ScheduledEvent, World } from './simulator.ts'

export interface ClientListener {
  delivered(to: Client, from: string, lane: Lane, data: Uint8Array): void
  settled(
    by: Client,
    sendId: number,
    outcome: 'acknowledged' | 'timeout' | 'abandoned' | 'withdrawn',
  ): void
  broadcast(to: Client, from: string, payload: Uint8Array): void
  departed(by: Client, id: string): void
  failed(error: unknown): void
}

export type AnyLink = LinkHost | EncryptedLink

export class Client {
  readonly name: string
  /** The connection id. It changes when the page reloads. */
  readonly id: string
  readonly session: Uint8Array
  readonly machine: RoomClientMachine
  readonly links = new Map<string, AnyLink>()
  /** Connection ids of the peers that the application sees. */
  readonly present = new Set<string>()
  ended: string | undefined
  connection: Connection | undefined
  /**
   * Callbacks that run when the client ends. They close its connections, as a browser does when a
   * page is closed.
   */
  readonly whenGone: (() => void)[] = []
  readonly #edge: EdgeNode
  readonly #room: string
  readonly #world: World
  readonly #host: MachineHost<RoomClientInput, RoomClientEffect>
  readonly #listener: ClientListener
  /** The client's keys. If they are undefined, its links are not encrypted. */
  readonly #keys: ClientKeys | undefined
  readonly #cleanups = new Map<string, ScheduledEvent>()
  #socket: { readonly id: number; readonly end: ConnectionEnd } | undefined
  #isEndOfTurnScheduled = false
  #lastEpoch = 0
  #isGone = false

  /**
   * `generation` counts the peer's sessions. Reloading a page keeps the peer id but starts a new
   * session.
   */
  constructor(
    edge: EdgeNode,
    room: string,
    name: string,
    generation: number,
    listener: ClientListener,
    keys?: ClientKeys,
  ) {
    const { world } = edge.network
    this.name = name
    this.#edge = edge
    this.#room = room
    this.#world = world
    this.#listener = listener
    this.#keys = keys

    const peer = keys?.identity.id ?? world.random(`${name} peer`).bytes(32)
    const random: Random = world.random(`${name} life ${generation}`)
    this.session = random.bytes(16)
    this.id = toBase64url(this.session)
    this.machine = new RoomClientMachine({
      peer,
      session: this.session,
      sessionSecret: this.session,
      metadata: new Uint8Array(),
      random: () => random.unit(),
      firstJoinWithinMs: Number.POSITIVE_INFINITY,
      // These simulations check only what the edge reports. The simulation in ./clients covers the
      // client's reconnect grace period.
      dropsLostMembers: true,
    })

    this.#host = new MachineHost(world, name, this.machine, (effect) => this.#perform(effect))
  }

  joins(): this {
    this.#dispatch({ kind: 'start' })
    return this
  }

  leaves(): void {
    this.#dispatch({ kind: 'leave' })
    this.vanishes()
  }

  /** Simulates a crash, or a computer that never wakes up. No other node is notified. */
  vanishes(): void {
    this.#isGone = true
    this.connection?.goesSilent()
    this.#host.stop()

    for (const link of this.links.values()) {
      link.stop()
    }

    for (const end of this.whenGone) {
      end()
    }

    for (const scheduled of this.#cleanups.values()) {
      scheduled.cancel()
    }
  }

  networkChanges(): void {
    this.#dispatch({ kind: 'networkChanged' })
  }

  broadcasts(payload: Uint8Array): void {
    this.#dispatch({ kind: 'broadcast', payload })
  }

  /** Returns false if the recipient is not in the room. */
  sends(to: string, sendId: number, lane: Lane, data: Uint8Array, ttlMs: number): boolean {
    const link = this.links.get(to)
    if (link === undefined || !this.present.has(to)) {
      return false
    }

    link.dispatch({ kind: 'send', sendId, lane, data, deadlineMs: this.#world.nowMs + ttlMs })
    return true
  }

  failed(error: unknown): void {
    this.#listener.failed(error)
  }

  get isHere(): boolean {
    return !this.#isGone && this.machine.state === 'joined'
  }

  #dispatch(input: RoomClientInput): void {
    this.#host.dispatch(input)

    // Frames are sent at the end of the turn, which stands in for the end of a microtask.
    const queuesFrame =
      input.kind === 'relay' || input.kind === 'broadcast' || input.kind === 'setMetadata'
    if (!queuesFrame || this.#isEndOfTurnScheduled) {
      return
    }

    this.#isEndOfTurnScheduled = true
    this.#world.after(0, () => {
      this.#isEndOfTurnScheduled = false
      this.#host.dispatch({ kind: 'endOfTurn' })
    })
  }

  #perform(effect: RoomClientEffect): void {
    switch (effect.kind) {
      // Admission is not simulated. Every client gets a pass.
      case 'obtainPass':
        return this.#dispatch({ kind: 'pass', pass: 'a pass', renewAtMs: Number.POSITIVE_INFINITY })

      case 'passRefused':
      case 'passRenewed':
        throw new Error(`${this.name}: ${effect.kind}`)

      case 'openSocket':
        return this.#open(effect)

      case 'closeSocket':
        this.#socket?.end.close()
        this.#socket = undefined
        return

      case 'sendText':
        return this.#socket?.end.send(effect.text)

      case 'sendMessage':
        return this.#socket?.end.send(effect.message)

      case 'arrived':
        return this.#arrived(effect.member)

      case 'departed':
        return this.#departed(effect.member)

      case 'returned':
        this.#world.trace(this.name, 'returned')
        return this.links.get(effect.member.connectionId)?.reachChanged()

      case 'entered':
      case 'interrupted':
        this.#world.trace(this.name, effect.kind)

        for (const link of this.links.values()) {
          link.reachChanged()
        }

        return

      case 'received':
        if (effect.frameKind === 'broadcast') {
          this.#listener.broadcast(this, effect.member.connectionId, effect.payload)
        } else if (effect.frameKind === 'relay') {
          this.links.get(effect.member.connectionId)?.receive('relay', effect.payload)
        }

        return

      case 'ended':
        this.ended = effect.reason
        this.#world.trace(this.name, `ended ${effect.reason}`)
        return this.#host.stop()

      case 'entryChanged':
        return

      case 'drop':
        return this.#world.trace(this.name, `drop ${effect.reason}`)
    }
  }

  #open({ socket, join }: Extract<RoomClientEffect, { kind: 'openSocket' }>): void {
    const { connection, end } = this.#edge.connect(this.name, this.#room, join)
    const view = new RosterView()
    this.connection = connection
    this.#socket = { id: socket, end }
    end.events = {
      message: (data) => {
        if (this.#isGone || this.#socket?.id !== socket) {
          return
        }

        if (typeof data === 'string') {
          return this.#dispatch({ kind: 'socketText', socket, text: data })
        }

        for (const frame of splitFrames(data)) {
          view.receive(decode(frame))
        }

        this.#dispatch({ kind: 'socketMessage', socket, bytes: data })
      },
      closed: (code) => {
        if (!this.#isGone) {
          this.#dispatch({ kind: 'socketClosed', socket, code })
        }
      },
    }
  }

  #arrived(member: KnownMember): void {
    const id = member.connectionId
    this.#world.trace(this.name, `arrived ${id.slice(-8)}`)

    if (this.present.has(id)) {
      throw new Error(`${this.name}: a member that was already present arrived again`)
    }

    this.present.add(id)
    this.#cleanups.get(id)?.cancel()

    const link = this.links.get(id) ?? this.#createLink(member)
    link.reachChanged()
  }

  #departed({ connectionId: id }: KnownMember): void {
    this.#world.trace(this.name, `departed ${id.slice(-8)}`)

    if (!this.present.delete(id)) {
      throw new Error(`${this.name}: a member that was not present departed`)
    }

    this.#listener.departed(this, id)
    const link = this.links.get(id)
    link?.reachChanged()
    this.#scheduleCleanup(id, DEPARTED_GRACE_MS, () => this.#abandonLink(id, link))
  }

  #abandonLink(id: string, link: AnyLink | undefined): void {
    // This host holds every link, so one with a direct connection outlives the room.
    if (link?.machine.path === 'direct') {
      return this.#scheduleCleanup(id, DEPARTED_GRACE_MS, () => this.#abandonLink(id, link))
    }

    link?.dispatch({ kind: 'abandon' })

    // Unlike a real client, it remembers no read positions, and waits until nothing can be resent.
    this.#scheduleCleanup(id, LINK_TTL_MS + 60_000, () => {
      link?.stop()
      this.links.delete(id)
    })
  }

  /** Replaces the pending step in the cleanup of a departed member's link. */
  #scheduleCleanup(id: string, ms: number, step: () => void): void {
    this.#cleanups.get(id)?.cancel()
    this.#cleanups.set(id, this.#world.after(ms, step))
  }

  #createLink(member: KnownMember): AnyLink {
    const { connectionId: id } = member
    const listener: LinkListener = {
      delivered: (lane, data) => this.#listener.delivered(this, id, lane, data),
      settled: (sendId, outcome) => this.#listener.settled(this, sendId, outcome),
      relay: (payload) =>
        this.#dispatch({ kind: 'relay', to: id, payload: withHeaderSpace(payload) }),
      canRelay: () => this.machine.canReach(id),
      newEpoch: () => {
        // The epoch is the time in seconds. A second link within the same second gets the next
        // number.
        this.#lastEpoch = Math.max(this.#lastEpoch + 1, Math.floor(this.#world.nowMs / 1_000))
        return this.#lastEpoch
      },
    }

    const name = `${this.name}→${id.slice(-8)}`
    const keys = this.#keys
    const link = keys
      ? createEncryptedLink(
          this,
          { world: this.#world, name, member, room: this.#room, keys },
          listener,
        )
      : new LinkHost(this.#world, name, listener)

    this.links.set(id, link)
    return link
  }
}

/**
 * Returns the payload in a buffer with free space before it, where the machine writes the frame
 * header.
 */
function withHeaderSpace(payload: Uint8Array): Uint8Array {
  return concat([new Uint8Array(PAYLOAD_AT), payload]).subarray(PAYLOAD_AT)
}
