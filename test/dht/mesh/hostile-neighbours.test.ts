// Fuzzes a mesh node with arbitrary messages from its neighbours. The node must never throw or
// loop, must finish each lookup exactly once, and must stay within its limits. Once the neighbours
// go quiet, it must have no timers left.

import { describe, expect, it } from 'vitest'
import { MESH_LOOKUP_TIMEOUT_MS } from '../../../protocol/dht/mesh/lookup.ts'
import { MeshNode } from '../../../protocol/dht/mesh/machine.ts'
import { encodeMesh, type MeshMessage, tryDecodeMesh } from '../../../protocol/dht/mesh/messages.ts'
import { MESH_NEIGHBOURS_MAX } from '../../../protocol/dht/mesh/routing-table.ts'
import type { MeshEffect, MeshInput } from '../../../protocol/dht/mesh/types.ts'
import { Random } from '../../sim/random.ts'
import { fakeRecord, forgedRecord } from './simulation/records.ts'

const NEIGHBOURS = 12
const FOREVER_MS = Number.POSITIVE_INFINITY

class Fuzzer {
  readonly random: Random
  readonly node: MeshNode
  readonly keys: Uint8Array[]
  readonly linked = new Set<number>()
  readonly begun = new Set<number>()
  readonly done = new Set<number>()
  readonly tasks: (MeshEffect & { kind: 'verify' })[] = []
  /** Tokens of the node's requests, so that neighbours can answer them. */
  readonly tokens: { readonly neighbour: number; readonly token: number }[] = []
  nowMs = 1_000
  next = 1

  constructor(seed: number) {
    this.random = new Random(`mob ${seed}`)
    this.keys = Array.from({ length: 4 }, () => this.random.bytes(32))
    this.node = new MeshNode({ self: this.random.bytes(32), random: () => this.random.unit() })
  }

  dispatch(input: MeshInput): void {
    for (const effect of this.node.receive(input, this.nowMs)) {
      if (effect.kind === 'send') {
        expect(this.linked.has(effect.neighbour)).toBe(true)
        const message = tryDecodeMesh(effect.bytes)
        if (message === undefined) {
          throw new Error('the node sent a message that cannot be decoded')
        }

        this.tokens.push({ neighbour: effect.neighbour, token: message.token })
      } else if (effect.kind === 'verify') {
        this.tasks.push(effect)
      } else if (effect.kind === 'done') {
        expect(this.begun.has(effect.lookup) && !this.done.has(effect.lookup)).toBe(true)
        this.done.add(effect.lookup)
      } else if (effect.kind === 'found') {
        expect(this.done.has(effect.lookup)).toBe(false)
      }
    }

    expect(this.node.neighbours).toBeLessThanOrEqual(MESH_NEIGHBOURS_MAX)
  }

  advance(ms: number): void {
    const untilMs = this.nowMs + ms
    for (let wakes = 0; ; wakes++) {
      const atMs = this.node.wakeAtMs
      if (atMs === undefined || atMs > untilMs) {
        break
      }

      if (wakes > 10_000) {
        throw new Error(`the node keeps waking at ${atMs}`)
      }

      this.nowMs = Math.max(this.nowMs, atMs)
      this.dispatch({ kind: 'wake' })

      if (this.node.wakeAtMs === atMs && wakes > 100) {
        throw new Error(`the node did not advance its timer after waking at ${atMs}`)
      }
    }

    this.nowMs = untilMs
  }

  takeRandomStep(): void {
    const { random } = this
    const neighbour = random.below(NEIGHBOURS)
    const key = random.pick(this.keys)
    random.pick([
      () => this.#link(neighbour),
      () => this.#link(neighbour),
      () => this.#unlink(random.chance(0.2) ? neighbour : -1),
      () => this.#receive(neighbour, encodeMesh(this.#message(neighbour))),
      () => this.#receive(neighbour, encodeMesh(this.#message(neighbour))),
      () => this.#receive(neighbour, encodeMesh(this.#message(neighbour))),
      () => this.#receive(neighbour, random.bytes(random.below(80))),
      () =>
        this.#startLookup((lookup) => ({
          kind: 'find',
          lookup,
          wanted: random.pick(['value', 'nodes', 'providers']),
          key,
        })),
      () =>
        this.#startLookup((lookup) => ({
          kind: 'put',
          lookup,
          itemKind: random.pick(['record', 'provided']),
          key,
          item: this.#item(key),
        })),
      () => this.dispatch({ kind: 'publish', itemKind: 'record', key, item: this.#item(key) }),

      () => this.startVerification(),
      () => this.startVerification(),
      () => this.advance(random.exponential(300)),
    ])()
  }

  startVerification(): void {
    const task = this.tasks.shift()
    if (task === undefined) {
      return
    }

    const item = this.random.chance(0.7) ? this.#item(task.key) : undefined
    this.dispatch({ kind: 'verified', task: task.task, item })
  }

  #item(key: Uint8Array) {
    return fakeRecord(key, 1 + this.random.below(3), false, FOREVER_MS)
  }

  #link(neighbour: number): void {
    if (this.linked.has(neighbour)) {
      return
    }

    this.linked.add(neighbour)
    this.dispatch({
      kind: 'linked',
      neighbour,
      node: this.random.bytes(32),
      roundTripMs: undefined,
    })
  }

  #unlink(neighbour: number): void {
    if (!this.linked.delete(neighbour)) {
      return
    }

    this.dispatch({ kind: 'unlinked', neighbour })
  }

  #receive(neighbour: number, bytes: Uint8Array): void {
    this.dispatch({ kind: 'message', neighbour, bytes })
  }

  #startLookup(input: (lookup: number) => MeshInput): void {
    if (this.begun.size - this.done.size >= 60) {
      return
    }

    const lookup = this.next++
    this.begun.add(lookup)
    this.dispatch(input(lookup))
  }

  #message(neighbour: number): MeshMessage {
    const { random } = this
    const known = this.tokens.filter((one) => one.neighbour === neighbour).slice(-20)
    const token = known.length > 0 && random.chance(0.8) ? random.pick(known).token : random.u32()
    const key = random.pick(this.keys)
    const bytes = random.chance(0.5)
      ? forgedRecord(key)
      : fakeRecord(key, 2, random.chance(0.5), 0).bytes
    const kind = random.pick([
      'findNode',
      'findValue',
      'getProviders',
      'store',
      'addProvider',
    ] as const)

    const empty = new Uint8Array()
    const ask = {
      kind,
      token,
      lookup: BigInt(random.below(30)),
      hops: random.below(11),
      detours: random.below(9),
      withinMs: random.below(3_001),
      key,
      bytes: kind === 'store' || kind === 'addProvider' ? bytes : empty,
    }

    const hops = random.below(11)
    return random.pick<MeshMessage>([
      ask,
      ask,
      ask,
      { kind: 'ping', token },
      { kind: 'pong', token },
      { kind: 'nodes', token, hops, nodes: [random.bytes(32)] },
      { kind: 'record', token, hops, bytes },
      { kind: 'providers', token, hops, provided: [bytes, random.bytes(5)] },
      { kind: 'stored', token, hops, copies: random.below(256) },
      { kind: 'refused', token, reason: random.pick(['served', 'busy', 'late', 'invalid']) },
    ])
  }
}

describe('mesh node among hostile neighbours', () => {
  it('survives random messages from its neighbours', () => {
    let forwarded = 0
    for (let seed = 1; seed <= 40; seed++) {
      const fuzzer = new Fuzzer(seed)
      try {
        for (let step = 0; step < 400; step++) {
          fuzzer.takeRandomStep()
        }
        // The neighbours stop sending. Let all verifications finish, and then all lookups.

        while (fuzzer.tasks.length > 0) {
          fuzzer.startVerification()
        }

        fuzzer.advance(MESH_LOOKUP_TIMEOUT_MS + 1)

        while (fuzzer.tasks.length > 0) {
          fuzzer.startVerification()
        }

        fuzzer.advance(MESH_LOOKUP_TIMEOUT_MS + 1)
        expect(fuzzer.done).toEqual(fuzzer.begun)
        forwarded += fuzzer.tokens.length

        // The only remaining timers should be those that republish records and request missing
        // links.
        for (const neighbour of fuzzer.linked) {
          fuzzer.dispatch({ kind: 'unlinked', neighbour })
        }

        const atMs = fuzzer.node.wakeAtMs
        fuzzer.advance(120_000)
        expect(
          fuzzer.node.wakeAtMs === undefined || fuzzer.node.wakeAtMs > fuzzer.nowMs,
          `${atMs}`,
        ).toBe(true)
      } catch (error) {
        throw new Error(`seed ${seed}: ${error instanceof Error ? error.message : error}`, {
          cause: error,
        })
      }
    }

    expect(forwarded).toBeGreaterThan(40 * 100)
  })

  it('rejects invalid input from its host', () => {
    const random = () => 0.5
    expect(() => new MeshNode({ self: new Uint8Array(31), random })).toThrow(RangeError)
    const node = new MeshNode({ self: new Uint8Array(32), random })
    const linked = {
      kind: 'linked',
      neighbour: 1,
      node: new Uint8Array(32).fill(1),
      roundTripMs: 5,
    } as const

    node.receive(linked, 0)
    expect(() => node.receive(linked, 0)).toThrow(RangeError)
    expect(() => node.receive({ kind: 'verified', task: 5, item: undefined }, 0)).toThrow(
      RangeError,
    )
    expect(() =>
      node.receive({ kind: 'find', lookup: 1, wanted: 'value', key: new Uint8Array(3) }, 0),
    ).toThrow(RangeError)
  })
})
