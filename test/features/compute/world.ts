// Runs averaging machines in the simulator. Frames are delayed by the latency model, and vector
// data also waits in a queue for the sender's uplink. Computation takes no time.

import { hash } from 'node:crypto'
import { MachineRunner } from '../../../client/core/base/machine-runner.ts'
import { Averaging } from '../../../protocol/features/compute/averaging/machine.ts'
import type {
  AveragingEffect,
  AveragingFailure,
  AveragingFrame,
  AveragingInput,
  Compression,
  RoundReport,
  Vector,
} from '../../../protocol/features/compute/averaging/types.ts'
import { encodeFrame, tryDecodeFrame } from '../../../protocol/features/compute/frames.ts'
import { WAIT_MS_DEFAULT } from '../../../protocol/features/compute/limits.ts'
import { seededLatency } from '../../sim/latency.ts'
import { World } from '../../sim/simulator.ts'

const UPLINK_KBPS = 20_000
const RELAY_KBPS = 2_500
/**
 * The coordinator is the node whose id is closest to this tag. The first node has the id 'a', so it
 * is the coordinator.
 */
export const TAG = 'a'

/** The option as an application writes it. */
export type Compress = 'int8' | 'top' | false

const toCompression = (compress: Compress): Compression => compress || 'none'

export interface Outcome extends RoundReport {
  readonly vector: Vector
  /** Includes the wait for the other peers. */
  readonly durationMs: number
  readonly schedule: 'butterfly' | 'ring'
}

export interface Node {
  readonly name: string
  readonly machine: Averaging
  readonly runner: MachineRunner<AveragingInput, AveragingEffect>
  readonly outcomes: Outcome[]
  /** Modifies or drops the frames that the node sends. */
  tamper?: ((frame: AveragingFrame, to: string) => AveragingFrame | undefined) | undefined
  done?: ((outcome: Outcome | undefined) => void) | undefined
  failure?: AveragingFailure
  examples?: number
  /** Until then, the node's thread is blocked, and frames wait for it. */
  busyUntilMs?: number
  calledAtMs: number
  uplinkFreeAtMs: number
  sentBytes: number
}

export class AveragingWorld {
  readonly world: World
  readonly nodes = new Map<string, Node>()
  /** Pairs of names, joined by a space, that have no direct link. */
  readonly relayed = new Set<string>()
  /** All nodes report this as the time at which a chunk of a large frame last arrived. */
  progressAtMs = 0
  waitMs = WAIT_MS_DEFAULT
  readonly #latency
  readonly #compress: Compress
  #count = 0
  /** That of the latest group. */
  #schedule: Outcome['schedule'] = 'butterfly'

  constructor(size: number, compress: Compress, seed: number | string = 1) {
    this.world = new World(seed)
    this.#latency = seededLatency(this.world.random('map'))
    this.#compress = compress

    for (let i = 0; i < size; i++) {
      this.add()
    }
  }

  get all(): Node[] {
    return [...this.nodes.values()]
  }

  add(): Node {
    const { world } = this
    const name = this.#count++ === 0 ? 'a' : `n${this.#count}`
    const random = world.random(name)
    const linkTo = (peer: string) => ({
      isRelayed: this.#isRelayed(name, peer),
      roundTripMs: 2 * this.#latency(name, peer),
      kbps: 0,
    })

    const time = {
      nowMs: () => world.nowMs,
      setAlarm: (atMs: number, ring: () => void) => world.at(atMs, ring),
    }
    const machine = new Averaging({
      self: name,
      random: () => random.unit(),
      linkTo,
      progressAtMs: () => this.progressAtMs,
    })

    const runner = new MachineRunner(machine, (effect) => this.#perform(node, effect), time)
    const node: Node = {
      name,
      machine,
      runner,
      outcomes: [],
      calledAtMs: 0,
      uplinkFreeAtMs: 0,
      sentBytes: 0,
    }

    for (const other of this.all) {
      other.runner.dispatch({ kind: 'peer', peer: name, isPresent: true })
      runner.dispatch({ kind: 'peer', peer: other.name, isPresent: true })
    }

    this.nodes.set(name, node)
    return node
  }

  /** Kills a node. The others learn of it from the room after `noticedMs`. */
  kill({ name, runner }: Node, noticedMs = 100): void {
    runner.stop()
    this.nodes.delete(name)
    this.world.after(noticedMs, () => {
      for (const other of this.all) {
        other.runner.dispatch({ kind: 'peer', peer: name, isPresent: false })
      }
    })
  }

  average(node: Node, vector: ArrayLike<number>, done?: Node['done']): void {
    node.done = done
    node.calledAtMs = this.world.nowMs
    node.runner.dispatch({
      kind: 'average',
      tag: TAG,
      vector: Float32Array.from(vector),
      examples: node.examples ?? 1,
      waitMs: this.waitMs,
      compression: toCompression(this.#compress),
    })
  }

  /**
   * Makes all nodes call `average` at once. Returns the outcomes of the nodes that are still alive
   * at the end.
   */
  round(vectorOf: (node: Node, index: number) => ArrayLike<number>, nodes = this.all): Outcome[] {
    const outcomes = new Map<Node, Outcome | undefined>()
    for (const [i, node] of nodes.entries()) {
      this.average(node, vectorOf(node, i), (each) => outcomes.set(node, each))
    }

    const alive = () => nodes.filter(({ name }) => this.nodes.has(name))
    this.world.runsUntil('averaged', () => alive().every((node) => outcomes.has(node)), 600_000, 20)
    return alive().flatMap((node) => outcomes.get(node) ?? [])
  }

  #isRelayed(a: string, b: string): boolean {
    return this.relayed.has(`${a} ${b}`) || this.relayed.has(`${b} ${a}`)
  }

  #perform(node: Node, effect: AveragingEffect): void {
    if (effect.kind === 'send') {
      this.#send(node, effect.to, effect.frame)
    }

    if (effect.kind === 'hash') {
      node.runner.dispatch({ ...effect, kind: 'hashed', hash: hashOf(effect.vector) })
    }

    if (effect.kind === 'reject') {
      node.failure = effect.failure
      node.done?.(undefined)
    }

    if (effect.kind !== 'resolve') {
      return
    }

    const durationMs = this.world.nowMs - node.calledAtMs
    const outcome = {
      ...effect.report,
      vector: effect.vector,
      durationMs,
      schedule: this.#schedule,
    }
    node.outcomes.push(outcome)
    node.done?.(outcome)
  }

  #send(node: Node, to: string, original: AveragingFrame): void {
    if (original.kind === 'group') {
      this.#schedule = original.isRing ? 'ring' : 'butterfly'
    }

    const { name: from } = node
    if (to === from) {
      return node.runner.dispatch({ kind: 'frame', from, frame: original })
    }

    const frame = node.tamper ? node.tamper(original, to) : original
    if (frame === undefined) {
      return
    }

    const bytes = encodeFrame(frame)
    node.sentBytes += bytes.length

    let leavesAtMs = this.world.nowMs
    if ('data' in frame) {
      const startMs = Math.max(leavesAtMs, node.uplinkFreeAtMs)
      node.uplinkFreeAtMs = startMs + (8 * bytes.length) / UPLINK_KBPS
      leavesAtMs = this.#isRelayed(from, to)
        ? startMs + (8 * bytes.length) / RELAY_KBPS
        : node.uplinkFreeAtMs
    }

    this.world.at(leavesAtMs, () => {
      if (!this.nodes.has(from)) {
        return
      }

      const busyMs = (this.nodes.get(to)?.busyUntilMs ?? 0) - this.world.nowMs
      this.world.after(Math.max(busyMs, this.#latency(from, to)), () =>
        this.nodes.get(to)?.runner.dispatch({
          kind: 'frame',
          from,
          frame: tryDecodeFrame(bytes) as AveragingFrame,
        }),
      )
    })
  }
}

export function hashOf(vector: Vector): string {
  return hash('sha256', vector, 'base64url')
}
