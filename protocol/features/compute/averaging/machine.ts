// Averages vectors with the peers of a room. ../README.md describes the rounds. A *tag*
// identifies one vector, and a `Series` runs our side of all rounds for that tag. One peer per tag
// acts as the *coordinator*, which forms the group for each round.
//
// Invariants
// 1. Each `average` input ends with one `resolve` or `reject`, unless it is aborted.
// 2. An exact mean includes the whole vector of every member of its group.
// 3. Honest members get identical results if they start from the same previous average and receive
//    all segments.

import type { Machine } from '../../../core/base/machine-interface.ts'
import { Coordinator } from './coordinator.ts'
import { Series } from './series.ts'
import { SkippedCoordinators } from './skipped-coordinators.ts'
import type {
  AveragingConfig,
  AveragingContext,
  AveragingEffect,
  AveragingFrame,
  AveragingInput,
} from './types.ts'

/** The coordinator and every series read this context. Only the machine changes these fields. */
interface MutableContext extends AveragingContext {
  nowMs: number
  readonly peers: Set<string>
}

export class Averaging implements Machine<AveragingInput, AveragingEffect> {
  readonly #context: MutableContext
  readonly #coordinator: Coordinator
  readonly #series = new Map<string, Series>()
  #effects: AveragingEffect[] = []

  constructor(config: AveragingConfig) {
    this.#context = {
      ...config,
      nowMs: 0,
      peers: new Set(),
      skippedCoordinators: new SkippedCoordinators(),
      emit: (effect) => this.#effects.push(effect),
    }
    this.#coordinator = new Coordinator(this.#context)
  }

  get wakeAtMs(): number | undefined {
    const parts = [this.#coordinator, ...this.#series.values()]
    const atMs = Math.min(...parts.map(({ wakeAtMs }) => wakeAtMs))

    return atMs === Infinity ? undefined : atMs
  }

  receive(input: AveragingInput, nowMs: number): readonly AveragingEffect[] {
    this.#effects = []
    this.#context.nowMs = nowMs
    this.#context.skippedCoordinators.forgetExpired(nowMs)
    this.#handle(input)

    for (const series of this.#series.values()) {
      series.advance()
    }

    this.#coordinator.advance()
    return this.#effects
  }

  #handle(input: AveragingInput): void {
    const { peers } = this.#context
    switch (input.kind) {
      case 'peer':
        if (input.isPresent) {
          peers.add(input.peer)
        } else {
          peers.delete(input.peer)
        }
        return

      case 'frame':
        return this.#receiveFrame(input.from, input.frame)

      case 'average': {
        const series =
          this.#series.get(input.tag) ?? new Series(this.#context, input.tag, input.compression)
        this.#series.set(input.tag, series)
        return series.begin(input)
      }

      case 'abort':
        return this.#series.get(input.tag)?.abort()

      case 'hashed':
        return this.#series.get(input.tag)?.onHashComputed(input.vector, input.hash)
    }
  }

  #receiveFrame(from: string, frame: AveragingFrame): void {
    const { skippedCoordinators, emit } = this.#context
    skippedCoordinators.markAlive(from)

    // These three frames are for us as a coordinator, and all others for us as a member.
    if (frame.kind === 'ready') {
      return this.#coordinator.addReadyPeer(from, frame)
    }

    if (frame.kind === 'cancelReady') {
      return this.#coordinator.removeReadyPeer(from, frame.tag)
    }

    if (frame.kind === 'baseOffer') {
      return this.#coordinator.addOffer(from, frame)
    }

    if (frame.kind === 'baseQuery') {
      return this.#series.get(frame.tag)?.offerBase(from)
    }

    const isAccepted = this.#series.get(frame.tag)?.receive(from, frame)
    if (!isAccepted) {
      emit({ kind: 'drop', reason: 'stale' })
    } else if (frame.kind === 'group') {
      this.#coordinator.rememberGroup(frame)
    }
  }
}
