// Averages vectors with the peers of a room. ../README.md describes the rounds.
//
// Invariants
// 1. Each `average` input ends with one `resolve` or `reject`, unless it is aborted.
// 2. An exact mean includes the whole vector of every member of its group.
// 3. Honest members get identical results if they start from the same previous average and receive
//    all segments.

import { BoundedMap } from '../../core/base/bounded-map.ts'
import { type Machine, randomU32 } from '../../core/base/machine-interface.ts'
import type { Frame } from '../frames.ts'
import { GATHER_MS_MAX } from '../limits.ts'
import { type Candidate, inLatencyRows, loadMs, planRound, rotated } from './plan.ts'
import { Series } from './series.ts'
import type {
  AveragingConfig,
  AveragingEffect,
  AveragingFrame,
  AveragingInput,
  Context,
} from './types.ts'
import { median } from './vectors.ts'

/**
 * Once half of the expected peers are ready, the coordinator waits this long for the rest before it
 * starts the round.
 */
const GRACE_MS = 2_000
/** Interval at which a coordinator sends heartbeats to waiting peers. */
const WAIT_EVERY_MS = 500
/**
 * Maximum number of pending requests for a group that a coordinator accepts from one peer. Further
 * requests are dropped as `rate-limited`.
 */
const GATHERINGS_OF_PEER_MAX = 256
/**
 * Maximum number of groups whose members a coordinator remembers. Beyond this limit, the oldest
 * group is evicted.
 */
const GROUPS_KNOWN_MAX = 1_024

interface Gathering {
  readonly ready: Map<string, Candidate>
  closesAtMs: number
  remindsAtMs: number
}

/**
 * Forms groups from the peers that are ready to average. Any peer can be asked to coordinate, even
 * one that is not averaging itself.
 */
class Coordinator {
  readonly #context: Context
  readonly #gatherings = new Map<string, Gathering>()
  /** The most recent group of each tag. */
  readonly #groups = new BoundedMap<string, Frame<'group'>>(GROUPS_KNOWN_MAX)

  constructor(context: Context) {
    this.#context = context
  }

  get wakeAtMs(): number {
    return Math.min(
      ...[...this.#gatherings.values()].map((each) => Math.min(each.closesAtMs, each.remindsAtMs)),
    )
  }

  ready(peer: string, frame: Frame<'ready'>): void {
    const { tag } = frame
    const waiting = [...this.#gatherings.values()].filter(({ ready }) => ready.has(peer))
    if (waiting.length >= GATHERINGS_OF_PEER_MAX) {
      return this.#context.emit({ kind: 'drop', reason: 'rate-limited' })
    }

    const gathering = this.#gatherings.get(tag) ?? {
      ready: new Map(),
      closesAtMs: this.#context.nowMs + GATHER_MS_MAX + loadMs(frame.length),
      remindsAtMs: this.#context.nowMs + WAIT_EVERY_MS,
    }

    this.#gatherings.set(tag, gathering)
    gathering.ready.set(peer, { ...frame, peer })
    this.#context.emit({ kind: 'send', to: peer, frame: { kind: 'wait', tag } })
  }

  /**
   * Withdraws a peer. The peer may have cancelled because we seemed unresponsive, so we reply to
   * show that it can use us as its coordinator in the next round.
   */
  cancel(peer: string, tag: string): void {
    this.#gatherings.get(tag)?.ready.delete(peer)
    this.#context.emit({ kind: 'send', to: peer, frame: { kind: 'wait', tag } })
  }

  /** Groups formed by other coordinators are remembered too, in case this peer has to take over. */
  remember(group: Frame<'group'>): void {
    this.#groups.set(group.tag, group)
  }

  advance(): void {
    const { nowMs, emit } = this.#context
    for (const [tag, gathering] of this.#gatherings) {
      const { ready } = gathering
      for (const peer of ready.keys()) {
        if (!this.#isPresent(peer)) {
          ready.delete(peer)
        }
      }

      if (ready.size === 0) {
        this.#gatherings.delete(tag)
      } else if (this.#isComplete(tag, gathering)) {
        this.#close(tag, [...ready.values()])
      } else if (nowMs >= gathering.remindsAtMs) {
        gathering.remindsAtMs = nowMs + WAIT_EVERY_MS
        for (const to of ready.keys()) {
          emit({ kind: 'send', to, frame: { kind: 'wait', tag } })
        }
      }
    }
  }

  /**
   * Returns true once the expected peers are ready or the grace period is over. The expected peers
   * are the members of the previous group, or all peers if this is the first round.
   */
  #isComplete(tag: string, gathering: Gathering): boolean {
    const { self, peers, skipped, nowMs } = this.#context
    const last = this.#groups.get(tag)
    const known = last?.members.map(({ peer }) => peer) ?? [self, ...peers]
    const expected = known.filter((peer) => this.#isPresent(peer) && !skipped.has(peer))
    const count = expected.filter((peer) => gathering.ready.has(peer)).length
    if (last === undefined || 2 * count >= expected.length) {
      const isLoading = last?.base && last.members.some(({ hasBase }) => !hasBase)
      const length = isLoading
        ? median([...gathering.ready.values()].map((each) => each.length))
        : 0
      gathering.closesAtMs = Math.min(gathering.closesAtMs, nowMs + GRACE_MS + loadMs(length))
    }

    return count === expected.length || nowMs >= gathering.closesAtMs
  }

  #close(tag: string, ready: Candidate[]): void {
    const { random, emit } = this.#context
    this.#gatherings.delete(tag)

    const { base, round } = commonBase(ready, this.#context.self)

    // Owners rotate, so that no peer controls the same segment for long.
    ready.sort((a, b) => (a.peer < b.peer ? -1 : 1))
    const plan = planRound(inLatencyRows(ready, round) ?? rotated(ready, round))
    const members = plan.members.map((each) => ({
      peer: each.peer,
      uplinkKbps: each.uplinkKbps,
      hasBase: each.base === base,
    }))

    const id = randomU32(random)
    const group = {
      ...plan,
      kind: 'group',
      tag,
      ticket: 0,
      id,
      round: round + 1,
      base,
      members,
    } as const

    this.remember(group)

    for (const { peer, ticket } of ready) {
      emit({ kind: 'send', to: peer, frame: { ...group, ticket } })
    }
  }

  #isPresent(peer: string): boolean {
    return peer === this.#context.self || this.#context.peers.has(peer)
  }
}

/**
 * Chooses the previous average that most peers share. If no average is shared by more than a third
 * of the peers that have one, the coordinator prefers its own.
 */
function commonBase(ready: readonly Candidate[], self: string): Pick<Candidate, 'base' | 'round'> {
  const holders = ready.filter(({ base }) => base !== '')
  if (holders.length === 0) {
    return { base: '', round: median(ready.map(({ round }) => round)) }
  }

  const sharing = (one: Candidate) => holders.filter(({ base }) => base === one.base)
  const best = holders.toSorted(
    (a, b) => sharing(b).length - sharing(a).length || b.round - a.round,
  )[0]!
  const own = holders.find(({ peer }) => peer === self)
  const chosen = 3 * sharing(best).length > holders.length ? best : (own ?? best)

  return { base: chosen.base, round: median(sharing(chosen).map(({ round }) => round)) }
}

export class Averaging implements Machine<AveragingInput, AveragingEffect> {
  readonly #context: Context & { nowMs: number; peers: Set<string> }
  readonly #coordinator: Coordinator
  readonly #series = new Map<string, Series>()
  #effects: AveragingEffect[] = []

  constructor(config: AveragingConfig) {
    const emit = (effect: AveragingEffect) => void this.#effects.push(effect)
    this.#context = { ...config, nowMs: 0, peers: new Set(), skipped: new Map(), emit }
    this.#coordinator = new Coordinator(this.#context)
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(
      ...[this.#coordinator, ...this.#series.values()].map(({ wakeAtMs }) => wakeAtMs),
    )
    return atMs === Infinity ? undefined : atMs
  }

  receive(input: AveragingInput, nowMs: number): readonly AveragingEffect[] {
    const { skipped } = this.#context
    this.#context.nowMs = nowMs
    this.#effects = []

    for (const [peer, { untilMs }] of skipped) {
      if (nowMs >= untilMs) {
        skipped.delete(peer)
      }
    }

    this.#receive(input)

    for (const series of this.#series.values()) {
      series.advance()
    }

    this.#coordinator.advance()
    return this.#effects
  }

  #receive(input: AveragingInput): void {
    const { peers } = this.#context
    switch (input.kind) {
      case 'peer':
        input.isPresent ? peers.add(input.peer) : peers.delete(input.peer)
        return

      case 'frame':
        return this.#receiveFrame(input.from, input.frame)

      case 'average': {
        const series =
          this.#series.get(input.tag) ?? new Series(this.#context, input.tag, input.compress)
        this.#series.set(input.tag, series)
        return series.begin(input.vector)
      }

      case 'abort':
        return this.#series.get(input.tag)?.abort()

      case 'hashed':
        return this.#series.get(input.tag)?.hashed(input.vector, input.hash)
    }
  }

  #receiveFrame(from: string, frame: AveragingFrame): void {
    const { skipped, emit } = this.#context
    if (skipped.get(from)?.wasSilent) {
      skipped.delete(from)
    }

    if (frame.kind === 'ready') {
      this.#coordinator.ready(from, frame)
    } else if (frame.kind === 'cancel') {
      this.#coordinator.cancel(from, frame.tag)
    } else if (!this.#series.get(frame.tag)?.receive(from, frame)) {
      emit({ kind: 'drop', reason: 'stale' })
    } else if (frame.kind === 'group') {
      this.#coordinator.remember(frame)
    }
  }
}
