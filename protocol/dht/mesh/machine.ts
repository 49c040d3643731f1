// The state machine of a mesh node. The mesh is a Kademlia-style DHT among peers. A browser cannot
// contact arbitrary nodes, so lookups are recursive: each node forwards a request to the neighbour
// closest to the key, and the answer travels back along the same path.
//
// `Lookups` runs this node's own lookups, `RequestRouter` forwards requests, and `NodeState` holds
// what they share. README.md has the details.
//
// Invariants
// 1. Requests go only to neighbours, whose node ids have been verified. A node forwards each lookup
//    at most once.
// 2. An unanswered request is removed at its deadline. Every lookup that the host starts ends with
//    one `done`, unless the host cancels it.
// 3. Only verified records are stored or reported as found.
// 4. Neighbours can make this node use only a bounded amount of memory. There are limits on the
//    number of neighbours, pending requests, running verifications and stored records.

import type { ToWallClock } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import { Lookups } from './lookups.ts'
import { isRequest, tryDecodeMesh } from './messages.ts'
import { NodeState } from './node-state.ts'
import { RequestRouter } from './router.ts'
import {
  type MeshConfig,
  type MeshEffect,
  type MeshInput,
  type MeshMachine,
  type Neighbour,
  NODE_BYTES,
} from './types.ts'

/** The request that searches for each kind of target. */
const FIND_REQUESTS = { nodes: 'findNode', value: 'findValue', providers: 'getProviders' } as const

export class MeshNode implements MeshMachine {
  readonly #state: NodeState
  readonly #router: RequestRouter
  readonly #lookups: Lookups
  readonly #toWallClock: ToWallClock | undefined

  constructor(config: MeshConfig) {
    const { self, random } = config
    if (self.length !== NODE_BYTES) {
      throw new RangeError(`self has ${self.length} bytes, not ${NODE_BYTES}`)
    }

    this.#toWallClock = config.toWallClockMs
    this.#state = new NodeState(self, random)
    this.#router = new RequestRouter(this.#state)
    this.#lookups = new Lookups(this.#state, this.#router, config)
  }

  /** Number of records and provider entries that the node stores for others. */
  get held(): number {
    return this.#state.store.itemCount
  }

  get neighbours(): number {
    return this.#state.routingTable.size
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#state.links.wakeAtMs, this.#router.wakeAtMs, this.#lookups.wakeAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  receive(input: MeshInput, nowMs: number): readonly MeshEffect[] {
    this.#state.beginInput(nowMs, this.#toWallClock?.(nowMs) ?? nowMs)

    this.#applyInput(input)
    this.#lookups.advance() // Any input may have finished a lookup, or let it go on.

    return this.#state.effects
  }

  #applyInput(input: MeshInput): void {
    const { links, nowMs } = this.#state
    switch (input.kind) {
      case 'linked':
        return links.onLinked(input, nowMs)

      case 'unlinked':
        links.onUnlinked(input.neighbour, nowMs)
        return this.#router.onUnlinked(input.neighbour)

      case 'message':
        return this.#onMessage(input.neighbour, input.bytes)

      case 'find':
        return this.#lookups.find(
          input.lookup,
          FIND_REQUESTS[input.wanted],
          input.key,
          input.thorough ?? false,
        )

      case 'put':
        return this.#lookups.put(input.lookup, input.itemKind, input.key, input.item)

      case 'cancel':
        return this.#lookups.cancel(input.lookup)

      case 'publish':
        return this.#lookups.scheduleRepublishing(input.itemKind, input.key, input.item)

      case 'verified':
        return this.#state.finishVerification(input.task, input.item)

      case 'wake':
        links.onWake(nowMs)
        this.#router.onWake()
        return this.#lookups.onWake()
    }
  }

  #onMessage(neighbour: Neighbour, bytes: Uint8Array): void {
    const { routingTable, links, nowMs } = this.#state
    const entry = routingTable.get(neighbour)
    if (entry === undefined) {
      return this.#state.drop('unknown-peer', neighbour)
    }

    // The rate limit comes before parsing, so that a flood costs little.
    if (!entry.admitMessage(bytes.length, nowMs)) {
      return this.#state.drop('rate-limited', neighbour)
    }

    const message = tryDecodeMesh(bytes)
    if (message === undefined) {
      return this.#state.penalize(entry, 'malformed')
    }

    if (isRequest(message)) {
      return this.#router.onRequest(entry, message)
    }

    switch (message.kind) {
      case 'ping':
        return this.#state.send(entry, { kind: 'pong', token: message.token })

      case 'pong':
        if (!links.acceptPong(entry, message.token, nowMs)) {
          this.#state.drop('stale', neighbour)
        }
        return

      default:
        return this.#router.onAnswer(entry, message)
    }
  }
}
