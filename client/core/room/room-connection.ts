// The connection to one room: its socket, and the machine that joins, reconnects and tracks the
// members (protocol/core/room/client/machine.ts).
//
// The room's events go to one listener, unless a *filter* stands in between to hide some members. A
// *hello* is our first handshake message. It travels with the join, so that members can answer it a
// round trip sooner.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
  type RoomEvent,
} from '../../../protocol/core/room/client/machine.ts'
import { joinSubprotocols } from '../../../protocol/core/room/upgrade-headers.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import { HandshakeLoad } from '../../../protocol/core/session/key-exchange/handshake-load.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { EdgeSocket } from '../edge/edge-socket.ts'
import type { Edges } from '../edge/edges.ts'
import type { Identity } from '../identity/identity.ts'
import type { RoomRelay } from '../link/relay.ts'
import { RoomPath } from '../link/room-path.ts'

/** Hides some members' events from the listener, such as those of members without the password. */
export interface EventFilter {
  /** Receives every event, and calls the connection's `listener` with those that may pass. */
  onEvent(event: RoomEvent): void
  /** Called before a link to a member carries a frame. The link waits while this is false. */
  permitsLink?(connectionId: string): boolean
}

export interface RoomConnectionOptions {
  readonly network: string
  readonly name: string
  readonly identity: Identity
  readonly edges: Edges
  readonly credentials?: Uint8Array
  readonly metadata: Uint8Array
  readonly firstJoinWithinMs: number
  /** Treats a member that has lost its socket as gone, instead of waiting for it to return. */
  readonly dropsLostMembers?: boolean
  /** Called when a socket starts connecting. The client is then idle until the edge answers. */
  onConnecting?(): void
}

/**
 * The frames that these inputs produce are batched into one WebSocket message per event loop turn.
 */
const BATCHED_INPUTS: ReadonlySet<RoomClientInput['kind']> = new Set([
  'relay',
  'signal',
  'broadcast',
  'append',
  'setMetadata',
])

const roomPath = (room: string) => `v1/rooms/${encodeURIComponent(room)}`

export class RoomConnection implements RoomRelay {
  readonly name: string
  readonly network: string
  readonly machine: RoomClientMachine
  /** Tracks the handshakes of all links that are relayed through this room. */
  readonly load: HandshakeLoad
  /**
   * Our hello, if the edge has passed it on to the members, as it does in a small room. It is set
   * only during the event `entered`. The links that start then use it instead of sending their own.
   */
  sentHello: Hello | undefined
  /** The connection id of the room's host, which host-tracker.ts sets for the links. */
  hostId?: string
  readonly listener: (event: RoomEvent) => void
  readonly #options: RoomConnectionOptions
  readonly #runner: MachineRunner<RoomClientInput, RoomClientEffect>
  readonly #socket: EdgeSocket
  #filter: EventFilter | undefined
  /** Our first handshake message. It is cleared once the links have had the chance to use it. */
  #hello: Hello | undefined
  /**
   * Links send encrypted packets, called *records*, through this room's relay. These are the
   * records whose encryption has not finished yet.
   */
  readonly #encrypting = new Set<Promise<unknown>>()
  #isBatchScheduled = false

  constructor(options: RoomConnectionOptions, listener: (event: RoomEvent) => void) {
    const { edges, name, identity, metadata, firstJoinWithinMs, dropsLostMembers = false } = options

    this.name = name
    this.network = options.network
    this.listener = listener
    this.#options = options

    this.#socket = new EdgeSocket({
      edges,
      path: roomPath(name),
      scope: name,
      room: name,
      dispatch: (input) => this.dispatch(input),
    })

    this.machine = new RoomClientMachine({
      peer: identity.bytes,
      session: identity.session,
      sessionSecret: identity.sessionSecret,
      credentials: options.credentials,
      metadata,
      random: Math.random,
      firstJoinWithinMs,
      dropsLostMembers,
    })

    this.load = new HandshakeLoad(this.machine.roster)
    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))
  }

  /** Call this before `start`, so that no event gets past the filter. */
  setFilter(filter: EventFilter): void {
    this.#filter = filter
  }

  /** Call this before `start`. The edge has a separate room for each tag. */
  setPasswordTag(tag: string): void {
    this.#socket.setPath(`${roomPath(this.name)}?tag=${tag}`)
  }

  permitsLink(connectionId: string): boolean {
    return this.#filter?.permitsLink?.(connectionId) ?? true
  }

  /** Returns undefined if the member cannot be reached through this room now. */
  pathTo(connectionId: string): RoomPath | undefined {
    const { address, roster } = this.machine
    const member = roster.get(connectionId)
    if (address === undefined || member === undefined || !this.machine.canReach(connectionId)) {
      return undefined
    }

    return new RoomPath(this, { address, session: this.#options.identity.session }, member)
  }

  /**
   * Joins the room. Members of a small room receive our hello together with the join notification,
   * and answer it at once.
   */
  async start(hello?: Promise<Hello | undefined>): Promise<void> {
    this.#hello = await hello
    this.dispatch({ kind: 'start' })
  }

  /** The most likely reason why the socket is not connected. */
  get disconnectCause(): unknown {
    return this.#socket.cause
  }

  get edge(): URL {
    return this.#socket.edge.url
  }

  // ---- sending in batches -----------------------------------------------------------------------

  dispatch(input: RoomClientInput): void {
    this.#runner.dispatch(input)
    if (BATCHED_INPUTS.has(input.kind)) {
      this.#scheduleBatch()
    }
  }

  /** Announces a record that a link is still encrypting, so that the next batch waits for it. */
  holdBatchFor(record: Promise<unknown>): void {
    const forget = () => this.#encrypting.delete(record)
    this.#encrypting.add(record)
    record.then(forget, forget) // The link handles a failure.
  }

  /**
   * Waits for the records that are still being encrypted, and then sends them in one batch with the
   * queued frames. Without the wait, each copy of a room-wide message would be sent separately,
   * because their encryption finishes in different tasks. That would cost more, since Cloudflare
   * bills the edge for each WebSocket message.
   */
  #scheduleBatch(): void {
    if (this.#isBatchScheduled) {
      return
    }

    this.#isBatchScheduled = true
    void Promise.allSettled(this.#encrypting).then(() => {
      this.#isBatchScheduled = false
      this.#runner.dispatch({ kind: 'endOfTurn' })
    })
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: RoomClientEffect): void {
    switch (effect.kind) {
      case 'openSocket':
        return this.#open(effect)

      case 'passRenewed':
        return this.#socket.setPass(effect.pass)

      case 'banned':
        this.#socket.setBan(banError(effect.retryAfterMs))
        return

      case 'obtainPass':
      case 'passRefused':
      case 'closeSocket':
      case 'sendText':
      case 'sendMessage':
        return this.#socket.perform(effect)

      case 'entered':
        this.#socket.onAccepted()
        this.sentHello = effect.isHelloSent ? this.#hello : undefined
        this.#emit(effect)
        return this.#forgetHello()

      case 'interrupted':
        this.#socket.onLost()
        return this.#emit(effect)

      case 'ended':
        this.#runner.stop()
        this.#socket.stop(effect.reason)
        this.#forgetHello()
        return this.#emit(effect)

      default:
        return this.#emit(effect)
    }
  }

  #emit(event: RoomEvent): void {
    if (this.#filter === undefined) {
      this.listener(event)
    } else {
      this.#filter.onEvent(event)
    }
  }

  /** Erases the hello's secret. Each link that uses it has made its own copy. */
  #forgetHello(): void {
    this.#hello?.secret.seed.fill(0)
    this.#hello = undefined
    this.sentHello = undefined
  }

  /** The request carries our join, and the pass with which the edge admits this client. */
  #open({ socket: socketId, join, pass }: Extract<RoomClientEffect, { kind: 'openSocket' }>): void {
    // The machine leaves the join's hello empty. We have one only until we first enter the room.
    const helloBytes = this.#hello?.m1 ?? join.hello
    this.#socket.open(socketId, joinSubprotocols({ ...join, hello: helloBytes }, pass))
    this.#options.onConnecting?.()
  }
}

function banError(retryAfterMs: number): WaypostError {
  const isPermanent = retryAfterMs === 0
  const until = isPermanent ? '' : ` until ${new Date(Date.now() + retryAfterMs).toISOString()}`
  const hint = 'An administrator of the edge can lift the ban.'
  return new WaypostError('not-allowed', `the edge blocks this peer${until}`, {
    retryAfterMs,
    hint,
  })
}
