// The connection to one room: its socket, and the machine that joins, reconnects and tracks the
// members (protocol/core/room/client/machine.ts).
//
// The *roster* is the edge's list of members. The *log* is the sequence in which the edge orders
// joins, leaves and room-wide messages. A *hello* is our first handshake message. It travels with
// the join, so that members can answer it a round trip sooner.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { LogEntry, Resumption } from '../../../protocol/core/room/client/log-reader.ts'
import {
  type EndReason,
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
} from '../../../protocol/core/room/client/machine.ts'
import type { Departure, KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { joinSubprotocols } from '../../../protocol/core/room/upgrade-headers.ts'
import type { Hello } from '../../../protocol/core/session/handshake/hello.ts'
import { HandshakeLoad } from '../../../protocol/core/session/key-exchange/handshake-load.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { type EarlyJoin, roomPath } from '../edge/early-join.ts'
import { EdgeSocket } from '../edge/edge-socket.ts'
import type { Edges } from '../edge/edges.ts'
import type { Identity } from '../identity/identity.ts'
import { type Relay, RelayPath } from '../link/relay-path.ts'

export interface ConnectionListener {
  /**
   * Marks the roster's members that have proved that they know the password. Undefined in a room
   * without a password.
   */
  readonly proven?: WeakSet<KnownMember>
  /**
   * The error to report if the join times out although the edge has admitted us, because the
   * listener is still checking a password, for example.
   */
  readonly timeoutError?: WaypostError | undefined
  /** Called on each new socket, before the missed entries are replayed. `entered` follows them. */
  resumed?(resumption: Resumption): void
  /** Called for each entry of the room's log, in order, whether it is live or replayed. */
  logged?(entry: LogEntry): void
  /**
   * Called before a link to a member carries a frame. Returns false, and asks the member for a
   * proof, until the member has shown that it knows the room's password now.
   */
  permitsLink?(connectionId: string): boolean
  /** We are in the room, and the roster is complete. `isRejoin` is true after a reconnect. */
  entered(isRejoin: boolean): void
  /** We have lost our socket, and are reconnecting. */
  interrupted(): void
  /** `hello` is the joining member's first handshake message. */
  arrived(member: KnownMember, hello?: Uint8Array): void
  departed(member: KnownMember, departure: Departure): void
  /** The member's entry in the roster has changed. */
  described(member: KnownMember): void
  /** The member has lost its socket, or either of us has reconnected. */
  reachChanged(member: KnownMember): void
  /** We exceeded a rate limit, and the room dropped one of our messages. */
  throttled?(): void
  /**
   * `relay` carries a link's encrypted traffic, `signal` its WebRTC negotiation, and `broadcast` an
   * unreliable message to the whole room.
   */
  received(as: 'relay' | 'signal' | 'broadcast', from: KnownMember, payload: Uint8Array): void
  dropped(reason: DropReason): void
  /** `cause` is the last failure before the connection ended, if there was one. */
  ended(reason: EndReason, cause: unknown, edge: URL): void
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
  /** A join that `connect()` began before the core had loaded. We take over its socket. */
  readonly earlyJoin?: EarlyJoin | undefined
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
  'describe',
])

export class RoomConnection implements Relay {
  readonly name: string
  readonly network: string
  readonly machine: RoomClientMachine
  /** Tracks the handshakes of all links that are relayed through this room. */
  readonly load: HandshakeLoad
  readonly #options: RoomConnectionOptions
  /**
   * Receives the room's events. Before the connection starts, it may be replaced by a wrapper that
   * hides some members. password-filter.ts does that, and so can a feature (../host/meeting.ts).
   */
  listener: ConnectionListener
  readonly #runner: MachineRunner<RoomClientInput, RoomClientEffect>
  readonly #socket: EdgeSocket
  /** Our first handshake message. It is cleared once the links have had the chance to use it. */
  #hello: Hello | undefined
  /** True if the edge has passed our hello on to the members, as it does in a small room. */
  #wasHelloDelivered = false
  /**
   * Links send encrypted packets, called *records*, through this room's relay. These are the
   * records whose encryption has not finished yet.
   */
  readonly #encrypting = new Set<Promise<unknown>>()
  #isBatchScheduled = false

  constructor(options: RoomConnectionOptions, listener: ConnectionListener) {
    const { edges, name, identity, metadata, firstJoinWithinMs, dropsLostMembers = false } = options

    this.name = name
    this.network = options.network
    this.listener = listener
    this.#options = options

    this.#socket = new EdgeSocket({
      edges,
      path: roomPath(name),
      room: name,
      earlyJoin: options.earlyJoin,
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

  permitsLink(connectionId: string): boolean {
    return this.listener.permitsLink?.(connectionId) ?? true
  }

  /** Returns undefined if the member cannot be reached through this room now. */
  pathTo(connectionId: string): RelayPath | undefined {
    const { address, roster } = this.machine
    const member = roster.get(connectionId)
    if (address === undefined || member === undefined || !this.machine.canReach(connectionId)) {
      return undefined
    }

    return new RelayPath(this, { address, session: this.#options.identity.session }, member)
  }

  /**
   * Joins the room. Members of a small room receive our hello together with the join notification,
   * and answer it at once.
   */
  async start(hello?: Promise<Hello>): Promise<void> {
    // If our hello could not be created, we join without one, and each link sends its own later.
    this.#hello = await hello?.catch(() => undefined)
    this.dispatch({ kind: 'start' })
  }

  /** The most likely reason why the socket is not connected. */
  get problem(): unknown {
    return this.#socket.cause
  }

  get edge(): URL {
    return this.#socket.edge.url
  }

  /**
   * The hello that all members have received. A link that is created while we join the room waits
   * for the response to this hello instead of sending its own.
   */
  get sentHello(): Hello | undefined {
    return this.#wasHelloDelivered ? this.#hello : undefined
  }

  // ---- sending in batches -----------------------------------------------------------------------

  dispatch(input: RoomClientInput): void {
    this.#runner.dispatch(input)
    if (BATCHED_INPUTS.has(input.kind)) {
      this.#scheduleBatch()
    }
  }

  /** Announces a record that a link is still encrypting, so that the next batch waits for it. */
  expect(record: Promise<unknown>): void {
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
      case 'resumed':
        return this.listener.resumed?.(effect.resumption)
      case 'logged':
        return this.listener.logged?.(effect.entry)
      case 'entered':
        return this.#onEntered(effect)
      case 'interrupted':
        this.#socket.onLost()
        return this.listener.interrupted()
      case 'arrived':
        return this.listener.arrived(effect.member, effect.hello)
      case 'departed':
        return this.listener.departed(effect.member, effect.departure)
      case 'described':
        return this.listener.described(effect.member)
      case 'returned':
      case 'reachChanged':
        return this.listener.reachChanged(effect.member)
      case 'throttled':
        return this.listener.throttled?.()
      case 'received':
        return this.listener.received(effect.as, effect.from, effect.payload)
      case 'drop':
        return this.listener.dropped(effect.reason)
      case 'blocked':
        this.#socket.setBan(banError(effect.retryAfterMs))
        return
      case 'ended':
        this.#runner.stop()
        this.#socket.stop(effect.reason)
        this.#forgetHello()

        return this.listener.ended(effect.reason, this.problem, this.edge)
      default:
        return this.#socket.perform(effect)
    }
  }

  #onEntered({ again, greeted }: Extract<RoomClientEffect, { kind: 'entered' }>): void {
    this.#socket.onAccepted()

    // The listener starts the links' handshakes, which read `sentHello`. Only then may we erase it.
    this.#wasHelloDelivered = greeted
    this.listener.entered(again)
    this.#forgetHello()
  }

  /** Erases the hello's secret. Each link that uses it has made its own copy. */
  #forgetHello(): void {
    this.#hello?.secret.seed.fill(0)
    this.#hello = undefined
  }

  #open({ socket, join, pass }: Extract<RoomClientEffect, { kind: 'openSocket' }>): void {
    // `m1` is the hello as bytes. After the first join, we no longer have one.
    const hello = this.#hello?.m1 ?? join.hello
    this.#socket.open(socket, joinSubprotocols({ ...join, hello }, pass))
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

export function wrongPasswordError(room: string): WaypostError {
  return new WaypostError(
    'wrong-password',
    `the password does not match that of the other members of the room '${room}'`,
  )
}
