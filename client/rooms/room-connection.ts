// The connection to one room: its socket, and the machine that joins, reconnects and tracks the
// members (protocol/rooms/client/machine.ts).
//
// The room's events go to one listener, unless a *filter* stands in between to hide some members.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import {
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
  type RoomEvent,
} from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { joinSubprotocols } from '../../protocol/rooms/upgrade-headers.ts'
import { MachineRunner } from '../core/base/machine-runner.ts'
import { type CreateSocketQueue, EdgeSocket } from '../core/edge/edge-socket.ts'
import type { Edges } from '../core/edge/edges.ts'
import type { Identity } from '../core/identity/identity.ts'
import type { Relay } from '../core/link/peer-link.ts'

/** Hides some members' events from the listener, such as those of members without the password. */
export interface EventFilter {
  /** Receives every event, and calls the connection's `listener` with those that may pass. */
  onEvent(event: RoomEvent): void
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
  /** True if the member says on a direct link that it is online. */
  readonly hearsDirectly: (member: KnownMember) => boolean
  /** Called when a socket starts connecting. The client is then idle until the edge answers. */
  onConnecting?(): void
}

/**
 * The frames that these inputs produce are batched into one WebSocket message per event loop turn.
 */
const BATCHED_INPUTS: ReadonlySet<RoomClientInput['kind']> = new Set([
  'relay',
  'broadcast',
  'append',
  'setMetadata',
])

/** A link that never stops sealing must not hold a batch back for long. */
const SEALING_ROUNDS_MAX = 3

const roomPath = (room: string) => `v1/rooms/${encodeURIComponent(room)}`

export class RoomConnection {
  readonly name: string
  readonly network: string
  readonly machine: RoomClientMachine
  /** The connection id of the room's host, which members.ts sets for the links. */
  hostId?: string
  readonly listener: (event: RoomEvent) => void
  readonly #options: RoomConnectionOptions
  readonly #runner: MachineRunner<RoomClientInput, RoomClientEffect>
  readonly #socket: EdgeSocket
  #filter: EventFilter | undefined
  /** The frames for this room's relay that links are still sealing. */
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
      getPass: (edge, signal) => edge.passForRoom(name, signal),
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
      hearsDirectly: options.hearsDirectly,
    })

    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))
  }

  /** Call this before `start`, so that no event gets past the filter. */
  setFilter(filter: EventFilter): void {
    this.#filter = filter
  }

  /** Call this before `start`. The edge has a separate room for each tag. */
  setPasswordTag(tag: string, createQueue: CreateSocketQueue): void {
    this.#socket.createQueue = createQueue
    this.#socket.setPath(`${roomPath(this.name)}?tag=${tag}`)
  }

  /** Returns the way to a member through this room, for its link. */
  createRelay(member: KnownMember): Relay & { readonly member: KnownMember } {
    const to = member.connectionId

    return {
      via: 'relay',
      room: this.name,
      member,
      windowBytes: Number.POSITIVE_INFINITY,
      isUp: () => this.machine.canReach(to),
      send: (payload) => this.dispatch({ kind: 'relay', to, payload }),
      holdBatchFor: (sealing) => this.#holdBatchFor(sealing),
      onTrouble: (trouble) => {
        // We may have lost our network, and then the socket is dead too.
        if (trouble === 'silent') {
          this.dispatch({ kind: 'mayBeDead' })
        }

        // The edge would take 30 seconds to notice a frozen member, which is too long for a host.
        if (this.hostId === to) {
          this.dispatch({ kind: 'probe', to })
        }
      },
    }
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

  /** Makes the next batch wait for a frame that a link is still sealing. */
  #holdBatchFor(sealing: Promise<unknown>): void {
    const forget = () => this.#encrypting.delete(sealing)

    this.#encrypting.add(sealing)
    sealing.then(forget, forget) // The link handles a failure.
  }

  /**
   * Waits for the frames that are still being sealed, and then sends them in one batch with the
   * queued ones. Each finishes in a task of its own, and Cloudflare bills each WebSocket message.
   */
  #scheduleBatch(): void {
    if (this.#isBatchScheduled) {
      return
    }

    this.#isBatchScheduled = true
    void this.#waitForSealing().then(() => {
      this.#isBatchScheduled = false
      this.#runner.dispatch({ kind: 'endOfTurn' })
    })
  }

  /** One frame often leads to the next, as a link's key does to its offer and its candidates. */
  async #waitForSealing(): Promise<void> {
    let rounds = 0
    do {
      await Promise.allSettled(this.#encrypting)
    } while (this.#encrypting.size > 0 && ++rounds < SEALING_ROUNDS_MAX)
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
        return this.#emit(effect)

      case 'interrupted':
        this.#socket.onLost()
        return this.#emit(effect)

      case 'ended':
        this.#runner.stop()
        this.#socket.stop(effect.reason)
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

  /** The request carries our join, and the pass with which the edge admits this client. */
  #open({ socket: socketId, join, pass }: Extract<RoomClientEffect, { kind: 'openSocket' }>): void {
    this.#socket.open(socketId, joinSubprotocols(join, pass))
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
