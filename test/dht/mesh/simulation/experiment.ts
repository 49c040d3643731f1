// One experiment, in which some peers of a simulated mesh store records and others look them up. A
// baseline DHT can be given the same workload at the same time (see bench/kademlia.ts).

import type { VerifiedItem } from '../../../../protocol/dht/mesh/types.ts'
import { type Latency, measuredLatency, seededLatency } from '../../../sim/latency.ts'
import { World } from '../../../sim/simulator.ts'

import { type Malice, SimulatedMesh } from './nodes.ts'
import { fakeRecord } from './records.ts'
import { type PeerSession, PeerSessions } from './sessions.ts'

export interface ExperimentOptions {
  readonly seed: number | string
  readonly peers: number
  readonly records?: number
  readonly lookups?: number
  readonly churn?: boolean
  readonly minutes?: number
  readonly malice?: Malice
  readonly maliciousShare?: number
  readonly sybilsOfEach?: number
  readonly paths?: number
  readonly pathsMax?: number
  /**
   * The edge goes down after this time. From then on, no new links are made and no new peers
   * arrive.
   */
  readonly edgeGoneAfterMinutes?: number
  readonly measured?: boolean
  /** If true, the experiment looks up records that were never stored. */
  readonly absent?: boolean
  readonly thorough?: boolean
  readonly baseline?: (
    world: World,
    sessions: PeerSessions,
    latency: Latency,
    malice: Malice,
  ) => Baseline
}

/** Another DHT to compare the mesh with. */
export interface Baseline {
  /** Returns the peers that would hold a record if it were stored now. */
  holdersOf(key: Uint8Array): readonly number[]
  finds(
    origin: number,
    key: Uint8Array,
    holders: ReadonlySet<number>,
    done: (result: Omit<Sample, 'atMs'>) => void,
  ): void
}

export interface LookupStats {
  readonly lookups: number
  readonly successShare: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly meanHops: number
  readonly hopsMax: number
}

export interface Outcome {
  readonly hash: string
  readonly events: number
  readonly peersAtEnd: number
  readonly meanLinks: number
  readonly meanCopies: number
  readonly paths: number
  readonly messagesOfLookup: number
  readonly kilobytesOfLookup: number
  readonly drops: Readonly<Record<string, number>>
  readonly ours: LookupStats
  /** Fraction of the lookups for versioned records that returned the newest version. */
  readonly newestShare: number
  /** Median duration of the lookups that ended without a result. */
  readonly nothingP50Ms: number
  /** Median duration of the lookups for versioned records. */
  readonly settledP50Ms: number
  readonly baseline: LookupStats
  /** Fraction of lookups that succeeded, for each fifth of the experiment's duration. */
  readonly successByTime: readonly number[]
}

interface Known {
  readonly key: Uint8Array
  readonly isFinal: boolean
  owner: number
  version: number
  holders: Set<number>
}

interface Sample {
  readonly atMs: number
  readonly found: boolean
  readonly ms: number
  readonly hops: number
}

const MINUTE_MS = 60_000
const PUT_FROM_MS = 10_000
const PUT_FOR_MS = 50_000
const LOOK_FROM_MS = 120_000
const REPUBLISH_MS = 10 * MINUTE_MS
const ENDS_MS = 15_000

export function experiment(options: ExperimentOptions): Outcome {
  return new Experiment(options).runs()
}

class Experiment {
  readonly #options: ExperimentOptions
  readonly #world: World
  readonly #sessions: PeerSessions
  readonly #crowd: SimulatedMesh
  readonly #baseline: Baseline | undefined
  readonly #records: Known[]
  readonly #ours: Sample[] = []
  readonly #theirs: Sample[] = []
  readonly #settledMs: number[] = []
  readonly #copies: number[] = []
  #newest = 0
  #versioned = 0
  #paths = 0
  readonly #untilMs: number

  constructor(options: ExperimentOptions) {
    this.#options = options
    const { seed, peers, minutes = 15, maliciousShare = 0, malice = 'drops' } = options
    this.#world = new World(`mesh ${seed}`)
    this.#untilMs = LOOK_FROM_MS + minutes * MINUTE_MS

    const edgeGoneAtMs =
      LOOK_FROM_MS + (options.edgeGoneAfterMinutes ?? Number.POSITIVE_INFINITY) * MINUTE_MS
    const random = this.#world.random('keys')
    this.#records = Array.from({ length: options.records ?? 200 }, (_, i) => ({
      key: random.bytes(32),
      isFinal: i % 2 === 0,
      owner: -1,
      version: 1,
      holders: new Set<number>(),
    }))

    this.#sessions = new PeerSessions(this.#world.random('lives'), {
      peers,
      arrivalsMs: Math.min(this.#untilMs, edgeGoneAtMs),
      maliciousShare,
      sybilsNear: options.sybilsOfEach === undefined ? [] : this.#records.map(({ key }) => key),
      sybilsOfEach: options.sybilsOfEach ?? 0,
      churn: options.churn ?? true,
    })

    const map = this.#world.random('map')
    const latency =
      (options.measured === true ? measuredLatency(map) : undefined) ?? seededLatency(map)
    const { paths, pathsMax } = options
    this.#crowd = new SimulatedMesh(this.#world, this.#sessions, latency, {
      peers,
      malice,
      ...(paths === undefined ? {} : { paths }),
      ...(pathsMax === undefined ? {} : { pathsMax }),
      edgeGoneAtMs,
    })

    this.#baseline = options.baseline?.(this.#world, this.#sessions, latency, malice)
  }

  runs(): Outcome {
    const random = this.#world.random('scenario')
    this.#crowd.start()

    for (const record of this.#options.absent === true ? [] : this.#records) {
      this.#world.after(PUT_FROM_MS + random.below(PUT_FOR_MS), () => this.#put(record))
    }

    this.#world.runs(LOOK_FROM_MS)
    const [messages, bytes] = [this.#crowd.messages, this.#crowd.bytes]
    const count = this.#options.lookups ?? 1_000
    for (let i = 0; i < count; i++) {
      this.#world.after(random.below(this.#untilMs - LOOK_FROM_MS), () =>
        this.#lookUp(random.pick(this.#records)),
      )
    }

    this.#world.runs(this.#untilMs - LOOK_FROM_MS + ENDS_MS)
    return this.#outcome(count, this.#crowd.messages - messages, this.#crowd.bytes - bytes)
  }

  /** Returns an honest peer that is online. */
  #pickPeer(): number {
    const random = this.#world.random(`somebody ${this.#world.ran}`)
    for (;;) {
      const peer = random.below(this.#sessions.all.length)
      if (this.#sessions.isThere(peer) && !(this.#sessions.all[peer] as PeerSession).malicious) {
        return peer
      }
    }
  }

  #put(record: Known): void {
    record.owner = this.#pickPeer()
    const item = this.#createItem(record)
    this.#crowd.put(record.owner, record.key, item, ({ copies }) => this.#copies.push(copies))
    this.#storeInBaseline(record)

    // The record is stored now, and its owner republishes it later. A name gets a new version
    // halfway through the experiment.
    this.#world.after(REPUBLISH_MS, () => this.#publish(record))

    if (record.isFinal) {
      return
    }

    this.#world.after((this.#untilMs - LOOK_FROM_MS) / 2, () => {
      if (!this.#crowd.isThere(record.owner)) {
        return
      }

      record.version++
      this.#publish(record)
    })
  }

  #publish(record: Known): void {
    if (!this.#crowd.isThere(record.owner)) {
      return
    }

    this.#crowd.publish(record.owner, record.key, this.#createItem(record))
    this.#storeInBaseline(record)
  }

  #createItem({ key, version, isFinal }: Known): VerifiedItem {
    return fakeRecord(key, version, isFinal, Number.POSITIVE_INFINITY)
  }

  #storeInBaseline(record: Known): void {
    for (const peer of this.#baseline?.holdersOf(record.key) ?? []) {
      if (!(this.#sessions.all[peer] as PeerSession).malicious) {
        record.holders.add(peer)
      }
    }
  }

  #lookUp(record: Known): void {
    const atMs = this.#world.nowMs
    const peer = this.#pickPeer()
    const { version } = record
    let firstMs: number | undefined
    let best: VerifiedItem | undefined
    this.#crowd.find(peer, record.key, this.#options.thorough ?? false, {
      found: (item) => {
        firstMs ??= this.#world.nowMs - atMs
        best = item
      },
      done: ({ hops, paths }) => {
        const ms = firstMs ?? this.#world.nowMs - atMs
        this.#ours.push({ atMs, found: best !== undefined, ms, hops })
        this.#world.trace(
          `${peer}`,
          `found ${best?.sequence} after ${ms.toFixed(3)}, ${hops} hops, ${paths} paths`,
        )
        this.#paths += paths

        if (record.isFinal || best === undefined) {
          return
        }

        this.#versioned++
        this.#settledMs.push(this.#world.nowMs - atMs)

        if (best.sequence >= BigInt(version)) {
          this.#newest++
        }
      },
    })

    this.#baseline?.finds(peer, record.key, record.holders, ({ found, ms, hops }) =>
      this.#theirs.push({ atMs, found, ms, hops }),
    )
  }

  #outcome(count: number, messages: number, bytes: number): Outcome {
    const fifthMs = (this.#untilMs - LOOK_FROM_MS) / 5
    const beganAtMs = Math.min(...this.#ours.map(({ atMs }) => atMs))
    const inFifth = (fifth: number) =>
      this.#ours.filter(
        ({ atMs }) => Math.min(4, Math.floor((atMs - beganAtMs) / fifthMs)) === fifth,
      )

    return {
      hash: this.#world.hash,
      events: this.#world.ran,
      peersAtEnd: this.#crowd.size,
      meanLinks: this.#crowd.meanLinks,
      meanCopies: mean(this.#copies),
      paths: this.#paths / count,
      messagesOfLookup: messages / count,
      kilobytesOfLookup: bytes / count / 1_024,
      drops: this.#crowd.drops.all(),
      ours: summarize(this.#ours),
      newestShare: this.#newest / this.#versioned,
      nothingP50Ms: at(
        this.#ours.flatMap(({ found, ms }) => (found ? [] : [ms])),
        0.5,
      ),
      settledP50Ms: at(this.#settledMs, 0.5),
      baseline: summarize(this.#theirs),
      successByTime: [0, 1, 2, 3, 4].map((fifth) => share(inFifth(fifth))),
    }
  }
}

/**
 * Summarizes the lookups, excluding those that never finished because their peer left. Durations
 * cover successful lookups only.
 */
function summarize(samples: readonly Sample[]): LookupStats {
  const found = samples.filter(({ found }) => found)
  const times = found.map(({ ms }) => ms)
  const hops = found.map(({ hops }) => hops)

  return {
    lookups: samples.length,
    successShare: share(samples),
    p50Ms: at(times, 0.5),
    p99Ms: at(times, 0.99),
    meanHops: mean(hops),
    hopsMax: Math.max(0, ...hops),
  }
}

function share(samples: readonly Sample[]): number {
  return samples.filter(({ found }) => found).length / Math.max(1, samples.length)
}

function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / Math.max(1, values.length)
}

function at(values: readonly number[], quantile: number): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.min(sorted.length - 1, Math.floor(quantile * sorted.length))] ?? Number.NaN
}
