// A node of the mesh. It runs lookups, stores records for others, and forwards their requests. README.md describes it.
//
// Invariants
// 1. Requests go only to neighbours, whose node ids are verified. A node forwards each lookup once.
// 2. An unanswered request is removed at its deadline. Each lookup of the host gets one `done`, unless the host cancels it.
// 3. Only verified records are stored, or reported as found.
// 4. The memory that neighbours can use is bounded: by their number, the requests of each, the verifications, and the record store.

import type { DateOf } from '../../core/base/machine-interface.ts'
import { NODE_BYTES } from './distance.ts'
import { Lookups } from './lookups.ts'
import { isAsk, tryDecodeMesh } from './messages.ts'
import { NodeState } from './node-state.ts'
import { RequestRouter } from './router.ts'
import type { MeshConfig, MeshEffect, MeshInput, MeshMachine, Neighbour } from './types.ts'

const FINDS = { nodes: 'findNode', value: 'findValue', providers: 'getProviders' } as const

export class MeshNode implements MeshMachine {
  readonly #ground: NodeState
  readonly #carrier: RequestRouter
  readonly #searches: Lookups
  readonly #dateOf: DateOf | undefined

  constructor(config: MeshConfig) {
    const { self, random } = config
    if (self.length !== NODE_BYTES) throw new RangeError(`self has ${self.length} bytes, not ${NODE_BYTES}`)
    this.#dateOf = config.dateOf
    this.#ground = new NodeState(self, random)
    this.#carrier = new RequestRouter(this.#ground)
    this.#searches = new Lookups(this.#ground, this.#carrier, config)
  }

  /** Number of records and providers that the node stores for others. */
  get held(): number {
    return this.#ground.held.records
  }

  get neighbours(): number {
    return this.#ground.links.neighbours.size
  }

  get wakeAtMs(): number | undefined {
    const times = [this.#ground.links.wakeAtMs, this.#carrier.wakeAtMs, this.#searches.wakeAtMs]
    const due = times.filter((time) => time !== undefined)
    return due.length === 0 ? undefined : Math.min(...due)
  }

  receive(input: MeshInput, nowMs: number): readonly MeshEffect[] {
    this.#ground.begins(nowMs, this.#dateOf?.(nowMs) ?? nowMs)
    this.#receive(input)
    this.#searches.settle()
    return this.#ground.effects
  }

  #receive(input: MeshInput): void {
    const { links, nowMs } = this.#ground
    switch (input.kind) {
      case 'linked':
        return links.linked(input, nowMs)
      case 'unlinked':
        links.unlinked(input.neighbour, nowMs)
        return this.#carrier.unlinked(input.neighbour)
      case 'message':
        return this.#message(input.neighbour, input.bytes)
      case 'find':
        return this.#searches.find(input.lookup, FINDS[input.wanted], input.key, input.thorough ?? false)
      case 'put':
        return this.#searches.put(input.lookup, input.given, input.key, input.item)
      case 'cancel':
        return this.#searches.cancel(input.lookup)
      case 'publish':
        return this.#searches.publish(input.given, input.key, input.item)
      case 'retract':
        return this.#searches.retract(input.key)
      case 'verified':
        return this.#ground.verified(input.task, input.item)
      case 'wake':
        links.wakes(nowMs)
        this.#carrier.wakes()
        return this.#searches.wakes()
    }
  }

  #message(neighbour: Neighbour, bytes: Uint8Array): void {
    const { links, nowMs } = this.#ground
    const entry = links.neighbours.get(neighbour)
    if (entry === undefined) return this.#ground.drop('unknown-peer', neighbour)
    if (!links.neighbours.hears(entry, bytes.length, nowMs))
      return this.#ground.drop('rate-limited', neighbour)
    const message = tryDecodeMesh(bytes)
    if (message === undefined) return this.#ground.lie(entry, 'malformed')
    if (isAsk(message)) return this.#carrier.asked(entry, message)
    switch (message.kind) {
      case 'ping':
        return this.#ground.send(entry, { kind: 'pong', token: message.token })
      case 'pong':
        if (!links.pong(entry, message.token, nowMs)) this.#ground.drop('stale', neighbour)
        return
      default:
        return this.#carrier.answered(entry, message)
    }
  }
}
