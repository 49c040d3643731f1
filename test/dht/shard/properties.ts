// Property tests for shards. They work with any store.

import * as fc from 'fast-check'
import { expect } from 'vitest'
import { toMapKey } from '../../../protocol/core/base/formats/encoding.ts'
import { hasPrefix } from '../../../protocol/dht/key-space.ts'
import type { ShardAnswer, ShardRequest } from '../../../protocol/dht/types.ts'
import { expectReleased } from '../../support/released.ts'
import {
  headOf,
  ipnsOf,
  keyOf,
  peerOf,
  providedOf,
  signedOf,
  valueRecord,
} from '../records/sample-records.ts'
import { Model } from './model.ts'
import { Caller, type Disks, World } from './simulation.ts'

const HOUR_MS = 3_600_000

/**
 * These keys are close together, so that shards split several times. The last key is in another
 * root shard.
 */
const KEYS = [
  ...['0000', '00000', '000000', '0000000'].map((prefix, at) => keyOf(`a${at}`, prefix)),
  ...['000000', '000001', '00000001'].map((prefix, at) => keyOf(`b${at}`, prefix)),
  keyOf('c', '1010'),
]
const PEERS = [1, 2, 3].map((each) => peerOf(each))

const key = fc.constantFrom(...KEYS)
const ttlSeconds = fc.constantFrom(60, 600, 3_600, 7_200, 86_400)
const says = fc.constantFrom('a', 'b')
const sequence = fc.integer({ min: 1, max: 4 })
/** Time since the record was created. */
const ageMs = fc.constantFrom(0, 1_000, 300_000)

const REQUEST = fc.oneof(
  { weight: 3, arbitrary: fc.record({ do: fc.constant('value' as const), key, ttlSeconds }) },
  {
    weight: 6,
    arbitrary: fc.record({
      do: fc.constant('signed' as const),
      kind: fc.constantFrom('name' as const, 'announcement' as const),
      key,
      sequence,
      says,
      ttlSeconds,
      ageMs,
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ do: fc.constant('ipns' as const), key, sequence, says, ttlSeconds }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('provide' as const),
      key,
      peer: fc.constantFrom(...PEERS),
      ttlSeconds,
      ageMs,
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      do: fc.constant('get' as const),
      key,
      of: fc.constantFrom('signed' as const, 'value' as const),
    }),
  },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('providers' as const), key }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('closest' as const), key }) },
)
type RequestPlan = typeof REQUEST extends fc.Arbitrary<infer T> ? T : never

function buildRequest(plan: RequestPlan, nowMs: number): ShardRequest {
  const { key } = plan
  switch (plan.do) {
    case 'value':
      return { kind: 'put', record: valueRecord(key, plan), owner: PEERS[0] }

    case 'signed':
      return {
        kind: 'put',
        record: signedOf(key, { ...plan, createdMs: nowMs - plan.ageMs }),
        owner: PEERS[1],
      }

    case 'ipns': {
      const record = ipnsOf(key, plan.sequence, nowMs + plan.ttlSeconds * 1_000, plan.says)
      return { kind: 'put', record, owner: undefined }
    }

    case 'provide': {
      const head = headOf(plan.peer, { createdMs: nowMs - plan.ageMs, ttlSeconds: plan.ttlSeconds })
      return { kind: 'provide', head, keys: providedOf([key]) }
    }

    case 'get':
      return { kind: 'get', key, of: plan.of }

    case 'providers':
      return { kind: 'providers', key, limit: 64, near: '' }

    case 'closest':
      return { kind: 'closest', target: key, limit: 20 }
  }
}

const waits = fc.constantFrom(1_000, 60_000, 450_000, 2_000_000, HOUR_MS, 25 * HOUR_MS)
const STEP = fc.oneof(
  {
    weight: 12,
    arbitrary: fc.record({ kind: fc.constant('ask' as const), plan: REQUEST, caller: fc.nat(2) }),
  },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('waits' as const), ms: waits }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('wakes' as const) }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('dies' as const), which: fc.nat() }) },
)

interface Terms {
  readonly runs: number
  readonly seed?: number
}

/** Sends one request at a time. Every answer must equal the model's. */
export async function agreesWithModel(disks: () => Disks, { runs, ...rest }: Terms): Promise<void> {
  const property = fc.property(
    fc.array(STEP, { minLength: 5, maxLength: 90 }),
    fc.integer({ min: 2, max: 6 }),
    (steps, splitRecords) => {
      const world = new World({ DHT_SPLIT_RECORDS: splitRecords }, disks())
      const model = new Model()

      // Two callers cache the shard tree. The third is created afresh for each request.
      const callers = [new Caller(world), new Caller(world)]
      for (const step of steps) {
        world.nowMs += 7

        if (step.kind === 'waits') {
          world.nowMs += step.ms
        } else if (step.kind === 'wakes') {
          world.wake()
        } else if (step.kind === 'dies') {
          world.crash(world.prefixes[step.which % world.prefixes.length] ?? '')
        } else {
          const caller = callers[step.caller] ?? new Caller(world)
          const request = buildRequest(step.plan, world.nowMs)
          const answer = caller.execute(request)
          agrees(answer, request, {
            model,
            leaf: caller.leaves.findLeaf(step.plan.key),
            nowMs: world.nowMs,
          })
        }

        world.settle()
      }

      // Stop writing and advance the clock. Replaced and expired records must not reappear.
      for (const ms of [0, 61_000, 600_000, HOUR_MS, 2 * HOUR_MS, 24 * HOUR_MS]) {
        world.nowMs += ms
        world.wake()

        for (const each of KEYS) {
          for (const request of questionsOf(each)) {
            const answer = callers[0]?.execute(request) as ShardAnswer
            agrees(answer, request, {
              model,
              leaf: callers[0]?.leaves.findLeaf(each) ?? '',
              nowMs: world.nowMs,
            })
          }
        }
      }

      expect(world.storeFailures).toEqual([])
      expectNothingHeld(world)
    },
  )

  await fc.assert(property, { numRuns: runs, ...rest })
}

/** No shard may still count a request as waiting for its parent. */
function expectNothingHeld(world: World): void {
  for (const prefix of world.prefixes) {
    expectReleased(world.machine(prefix), ['#heldCalls', '#heldRequestCount'], `shard ${prefix}`)
  }
}

const questionsOf = (key: Uint8Array): ShardRequest[] => [
  { kind: 'get', key, of: 'signed' },
  { kind: 'get', key, of: 'value' },
  { kind: 'providers', key, limit: 64, near: '' },
]

interface Observation {
  readonly model: Model
  readonly leaf: string
  readonly nowMs: number
}

function agrees(
  answer: ShardAnswer,
  request: ShardRequest,
  { model, leaf, nowMs }: Observation,
): void {
  switch (request.kind) {
    case 'get':
      return same(answer, model.get(request.key, request.of ?? 'signed', nowMs))
    case 'put':
      return same(answer, model.put(request.record, nowMs))
    case 'provide':
      return same(answer, model.provide(request.head, request.keys, nowMs))
    case 'providers':
      return same(providersIn(answer), model.providers(request.key, nowMs))
    case 'closest': {
      const records = model.closest(request.target, (key) => hasPrefix(leaf, key), nowMs)
      return same(answer, { kind: 'closest', records })
    }
  }
}

/** Compares large arrays quickly, because Vitest's matchers are slow on them. */
function same(actual: unknown, expected: unknown): void {
  if (flat(actual) !== flat(expected)) {
    expect(actual).toEqual(expected)
  }
}

function flat(value: unknown): string {
  return JSON.stringify(value, (_, part: unknown) =>
    part instanceof Uint8Array ? toMapKey(part) : part,
  )
}

function providersIn(answer: ShardAnswer): string[] | string {
  if (answer.kind !== 'providers') {
    return answer.kind
  }

  const { heads, providers } = answer
  return providers
    .map(
      ({ peer, headIndex, expiresAtMs }) =>
        `${toMapKey(peer)} ${toMapKey(heads[headIndex] ?? peer)} ${expiresAtMs}`,
    )
    .sort()
}

// ---- many requests at once ----------------------------------------------------------------------

const AT_ONCE = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      kind: fc.constant('put' as const),
      key,
      sequence: fc.integer({ min: 1, max: 60 }),
    }),
  },
  { weight: 5, arbitrary: fc.record({ kind: fc.constant('get' as const), key }) },
  { weight: 8, arbitrary: fc.record({ kind: fc.constant('step' as const), which: fc.nat() }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('dies' as const), which: fc.nat() }) },
)

/**
 * Writes and reads names while calls between shards arrive in any order and shards crash. A read
 * must return at least the highest acknowledged sequence number.
 */
export async function losesNothing(disks: () => Disks, { runs, ...rest }: Terms): Promise<void> {
  const property = fc.property(
    fc.array(AT_ONCE, { minLength: 10, maxLength: 120 }),
    fc.integer({ min: 2, max: 6 }),
    (steps, splitRecords) => {
      const world = new World({ DHT_SPLIT_RECORDS: splitRecords }, disks())
      const asked = new Asked(world)

      for (const step of steps) {
        if (step.kind === 'step') {
          world.step(step.which)
        } else if (step.kind === 'dies') {
          world.crash(world.prefixes[step.which % world.prefixes.length] ?? '')
        } else {
          asked.begin(step.key, step.kind === 'put' ? step.sequence : undefined)
        }

        asked.look()
      }

      world.settle()
      asked.look()

      for (const each of KEYS) {
        const answer = new Caller(world).execute({ kind: 'get', key: each, of: 'signed' })
        expect(sequenceIn(answer)).toBeGreaterThanOrEqual(asked.acknowledged(each))
      }

      expect(world.storeFailures).toEqual([])
      expectNothingHeld(world)
    },
  )

  await fc.assert(property, { numRuns: runs, ...rest })
}

function sequenceIn(answer: ShardAnswer | undefined): number {
  if (answer?.kind === 'nothing') {
    return 0
  }

  if (answer?.kind !== 'record') {
    throw new Error(`a read failed: ${answer?.kind}`)
  }

  return Number(new DataView(answer.bytes.buffer, answer.bytes.byteOffset).getBigUint64(8))
}

interface Request {
  readonly key: Uint8Array
  /** The sequence number of a write, or undefined for a read. */
  readonly sequence: number | undefined
  /** The highest acknowledged sequence number when the request began. */
  readonly least: number
  call: ReturnType<World['call']>
}

/**
 * Tracks the outstanding requests and acknowledged sequence numbers, and resends a request that is
 * answered with `moved`.
 */
class Asked {
  readonly #world: World
  readonly #leaves
  readonly #acknowledged = new Map<string, number>()
  #open: Request[] = []

  constructor(world: World) {
    this.#world = world
    this.#leaves = new Caller(world).leaves
  }

  acknowledged(key: Uint8Array): number {
    return this.#acknowledged.get(key.join()) ?? 0
  }

  begin(key: Uint8Array, sequence: number | undefined): void {
    this.#open.push({
      key,
      sequence,
      least: this.acknowledged(key),
      call: this.#call(key, sequence),
    })
  }

  look(): void {
    const answered = this.#open.filter(({ call }) => call.answers !== undefined)
    this.#open = this.#open.filter(({ call }) => call.answers === undefined)

    for (const request of answered) {
      this.#answered(request)
    }
  }

  #call(key: Uint8Array, sequence: number | undefined) {
    const request: ShardRequest =
      sequence === undefined
        ? { kind: 'get', key, of: 'signed' }
        : {
            kind: 'put',
            owner: PEERS[0],
            record: signedOf(key, {
              sequence,
              says: `${sequence}`,
              createdMs: this.#world.nowMs,
              ttlSeconds: 86_400,
            }),
          }

    return this.#world.call(this.#leaves.findLeaf(key), [request])
  }

  #answered(request: Request): void {
    const { key, sequence, least, call } = request
    if (call.answers === 'lost') {
      return
    }

    const answer = call.answers?.[0]
    if (answer?.kind === 'moved') {
      this.#leaves.applyRedirect(answer)
      request.call = this.#call(key, sequence)
      this.#open.push(request)
    } else if (sequence === undefined) {
      // The parent shard crashed before it answered. The caller may retry.
      if (answer?.kind === 'refused' && answer.reason === 'busy') {
        return
      }

      expect(sequenceIn(answer)).toBeGreaterThanOrEqual(least)
    } else if (answer?.kind === 'stored') {
      expect(sequence).toBeGreaterThanOrEqual(least)
      this.#acknowledged.set(key.join(), Math.max(sequence, this.acknowledged(key)))
    }
  }
}
