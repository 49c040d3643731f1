// Simulates a network's shards without Cloudflare. Calls between shards are queued until a test
// delivers them, in any order. A shard that crashes loses its in-memory state but not its store.
//
// This file does not use test/sim/simulator.ts, because calls have no arrival time here. The test
// chooses which call is delivered next, and so covers orderings that a time-ordered queue would
// rarely produce.

import { SHARD_LIMITS, type ShardConfig } from '../../../protocol/dht/shard/config.ts'
import { ShardMachine } from '../../../protocol/dht/shard/machine.ts'
import type {
  ParentAnswer,
  ShardEffect,
  ShardInput,
  ShardStore,
} from '../../../protocol/dht/shard/types.ts'
import { ShardTree } from '../../../protocol/dht/shard-tree.ts'
import type { ShardAnswer, ShardRequest } from '../../../protocol/dht/types.ts'
import { seeded } from '../../support/seeded-random.ts'
import { MemoryShardStore, ShardTables } from './memory-store.ts'

/** A call to a shard. `answers` is undefined until the call completes. */
export interface Call {
  readonly requests: readonly ShardRequest[]
  /** This is `lost` if the shard crashed before it answered. */
  answers: readonly ShardAnswer[] | 'lost' | undefined
}

type Input = ShardInput<Call, (answer: ParentAnswer | undefined) => void>
type Effect = ShardEffect<Call, (answer: ParentAnswer | undefined) => void>

interface ShardInstance {
  readonly machine: ShardMachine<Call, (answer: ParentAnswer | undefined) => void>
  readonly calls: Set<Call>
  readonly children: Set<(answer: ParentAnswer | undefined) => void>
  isOver: boolean
}

/**
 * Returns the store of the shard with this prefix. Stores that are returned for the same prefix
 * share their rows.
 */
export type Disks = (prefix: string) => ShardStore

export function memoryDisks(): Disks {
  const tables = new Map<string, ShardTables>()
  return (prefix) => {
    const shardTables = tables.get(prefix) ?? new ShardTables()
    tables.set(prefix, shardTables)
    return new MemoryShardStore(shardTables)
  }
}

export class World {
  nowMs = 1_764_000_000_000
  readonly config: ShardConfig
  readonly #disks: Disks
  readonly #instances = new Map<string, ShardInstance>()
  /** Calls between shards that have not been delivered yet. */
  readonly #undelivered: (() => void)[] = []
  readonly storeFailures: unknown[] = []

  constructor(config: Partial<ShardConfig> = {}, disks = memoryDisks()) {
    const unlimited = { DHT_SPLIT_PER_SECOND: 1_000_000, DHT_REQUESTS_PER_SECOND: 1_000_000 }
    this.config = { ...SHARD_LIMITS, ...unlimited, ...config }
    this.#disks = disks
  }

  /** Shards that are in memory. */
  get prefixes(): string[] {
    return [...this.#instances.keys()]
  }

  machine(prefix: string) {
    return this.#getInstance(prefix).machine
  }

  get underWay(): number {
    return this.#undelivered.length
  }

  /** Delivers one of the calls between shards. */
  step(which = 0): void {
    const [next] = this.#undelivered.splice(which % Math.max(1, this.#undelivered.length), 1)
    next?.()
  }

  settle(): void {
    for (let steps = 0; this.#undelivered.length > 0; steps++) {
      if (steps > 10_000) {
        throw new Error('the shards are still calling each other after 10,000 steps')
      }

      this.step(steps)
    }
  }

  call(prefix: string, requests: readonly ShardRequest[]): Call {
    const call: Call = { requests, answers: undefined }
    const instance = this.#getInstance(prefix)
    instance.calls.add(call)
    this.#receive(prefix, { kind: 'requests', origin: call, requests })

    return call
  }

  execute(prefix: string, ...requests: readonly ShardRequest[]): readonly ShardAnswer[] {
    const call = this.call(prefix, requests)
    this.settle()

    if (call.answers === undefined || call.answers === 'lost') {
      throw new Error('the shard did not answer the call')
    }

    return call.answers
  }

  crash(prefix: string): void {
    const instance = this.#instances.get(prefix)
    if (instance === undefined) {
      return
    }

    instance.isOver = true
    this.#instances.delete(prefix)

    for (const call of instance.calls) {
      call.answers ??= 'lost'
    }

    for (const child of instance.children) {
      this.#undelivered.push(() => child(undefined))
    }
  }

  wake(): void {
    for (const prefix of this.prefixes) {
      for (let pages = 0; pages < 1_000; pages++) {
        this.#receive(prefix, { kind: 'wake' })
        const atMs = this.machine(prefix).wakeAtMs
        if (atMs === undefined || atMs > this.nowMs) {
          break
        }
      }
    }
  }

  #getInstance(prefix: string): ShardInstance {
    const known = this.#instances.get(prefix)
    if (known !== undefined) {
      return known
    }

    const machine: ShardInstance['machine'] = new ShardMachine(
      prefix,
      this.#disks(prefix),
      this.config,
      seeded(1),
    )

    const created = { machine, calls: new Set<Call>(), children: new Set<never>(), isOver: false }
    this.#instances.set(prefix, created)
    return created
  }

  #receive(prefix: string, input: Input): void {
    const instance = this.#getInstance(prefix)
    for (const effect of instance.machine.receive(input, this.nowMs)) {
      this.#perform(instance, prefix, effect)
    }
  }

  #perform(instance: ShardInstance, prefix: string, effect: Effect): void {
    switch (effect.kind) {
      case 'answer':
        effect.to.answers = effect.answers
        instance.calls.delete(effect.to)
        return

      case 'answerChild':
        instance.children.delete(effect.to)
        this.#undelivered.push(() => effect.to(effect.answer))
        return

      case 'queryParent': {
        const reply = (answer: ParentAnswer | undefined) => {
          if (!instance.isOver) {
            this.#receive(prefix, { kind: 'parentAnswered', token: effect.token, answer })
          }
        }

        this.#undelivered.push(() => {
          const parent = this.#getInstance(effect.parent)
          parent.children.add(reply)
          this.#receive(effect.parent, {
            kind: 'childLookups',
            child: reply,
            lookups: effect.lookups,
          })
        })
        return
      }

      case 'reportSplit':
        this.#undelivered.push(() => {
          this.#receive(effect.parent, { kind: 'childSplit', prefixes: effect.prefixes })
          if (!instance.isOver) {
            this.#receive(prefix, { kind: 'splitReported', prefixes: effect.prefixes, ok: true })
          }
        })
        return

      case 'storeFailed':
        this.storeFailures.push(effect.error)
        return
    }
  }
}

export function requestKey(request: ShardRequest): Uint8Array {
  if (request.kind === 'put') {
    return request.record.key
  }

  if (request.kind === 'closest') {
    return request.target
  }

  return request.kind === 'provide' ? (request.keys[0]?.key ?? new Uint8Array(32)) : request.key
}

/** Sends requests to shards, and caches the leaves that they return. */
export class Caller {
  readonly leaves = new ShardTree()
  readonly #world: World
  /** The highest number of `moved` redirects that any single request has received. */
  mostMoves = 0

  constructor(world: World) {
    this.#world = world
  }

  execute(request: ShardRequest): ShardAnswer {
    for (let moves = 0; moves <= 32; moves++) {
      this.mostMoves = Math.max(this.mostMoves, moves)
      const leaf = this.leaves.findLeaf(requestKey(request))
      const [answer] = this.#world.execute(leaf, request)
      if (answer === undefined) {
        throw new Error('the shard returned no answer')
      }

      if (answer.kind !== 'moved') {
        return answer
      }

      this.leaves.applyRedirect(answer)
    }

    throw new Error('the request was redirected too many times')
  }
}
