// The state machine of a user of private routes. The user sends exactly one fixed-size packet (a
// *cell*) per *tick* of time, so its traffic pattern does not depend on its messages. A cell
// carries a message, cover traffic, or a *loop* that returns to the user and so tests the route.
//
// A cell passes through three peers from the edge's directory. The user keeps the same entry hop
// and delivery hop at the ends of its route (route-ends.ts), and picks a new middle hop for each
// cell.

import { pickOne } from '../../../core/base/containers/collections.ts'
import type { Machine } from '../../../core/base/machine-interface.ts'
import type { PeerId } from '../../../core/identity/peer-id.ts'
import { type Hop, hopsIn, type Layer, takeCensus } from '../directory.ts'
import type { EntryStatus } from '../frames.ts'
import { AVOID_TICKS, POLL_TICKS, SEND_FRACTION_MAX, SEND_FRACTION_MIN } from '../limits.ts'
import { DeliverySchedule } from './delivery-schedule.ts'
import { canEntryServeUs, findReachableMiddles, MIDDLES_MIN } from './entry-checks.ts'
import { HopChoice, type RouteEnd } from './hop-choice.ts'
import { Loops } from './loops.ts'
import { PrivateOutbox } from './outbox.ts'
import { ENDS, RouteEnds } from './route-ends.ts'
import type { CellOrder, Outgoing, SenderEffect, SenderInput, SenderPorts } from './types.ts'

/**
 * The users of a useless entry hop leave it at random moments, so that they do not all move at
 * once. This is their average stay, in which the directory is updated twice.
 */
const USELESS_ENTRY_MEAN_TICKS = 2 * POLL_TICKS

export class SenderMachine<Item extends Outgoing>
  implements Machine<SenderInput<Item>, SenderEffect<Item>>
{
  readonly #ports: SenderPorts
  /** Ranks the hops, and remembers which ones to avoid. */
  readonly #choice: HopChoice
  readonly #ends: RouteEnds
  readonly #deliverySchedule: DeliverySchedule
  readonly #loops = new Loops()
  readonly #outbox = new PrivateOutbox<Item>()
  /** The most recent report of our current entry hop. */
  #entryStatus: EntryStatus | undefined
  /** The last tick in which lost loops made us replace the entry hop, but not the delivery hop. */
  #entryReplacedTick: number | undefined
  #tick = 0
  #wasReadyInLastTick = false

  constructor(ports: SenderPorts) {
    this.#ports = ports
    this.#deliverySchedule = new DeliverySchedule(ports.random)
    this.#choice = new HopChoice(ports)
    this.#ends = new RouteEnds({
      choice: this.#choice,
      isOurConnectionUp: (hop) => ports.isOurConnectionUp(hop),
      onAbandoned: (end, lostSinceTick) => this.#onHopAbandoned(end, lostSinceTick),
    })
  }

  get wakeAtMs(): number {
    return Math.min((this.#tick + 1) * this.#ports.tickMs, this.#outbox.deadlineMs)
  }

  /** True if the route works and the network is large enough. Otherwise we send only cover. */
  get isReady(): boolean {
    return this.#wasReadyInLastTick
  }

  /** Our order of preference among hops, which the host saves for the next session. */
  get ranking(): readonly PeerId[] {
    return this.#choice.ranking
  }

  hopAt(end: RouteEnd): PeerId | undefined {
    return this.#ends.hopAt(end)
  }

  receive(input: SenderInput<Item>, nowMs: number): readonly SenderEffect<Item>[] {
    switch (input.kind) {
      case 'add':
        this.#outbox.add(input.item)
        return []

      case 'remove':
        this.#outbox.remove(input.item)
        return []

      case 'entryStatus':
        if (this.#ends.acceptFrame('entry', input.from)) {
          this.#entryStatus = input.status
        }
        return []

      case 'loopReturned':
        if (this.#ends.acceptFrame('delivery', input.from)) {
          this.#loops.recordReturn(input.sentTick)
        }
        return []

      case 'cellReceived':
        // The delivery hop sends us one cell per tick, so a message for us delays our loops.
        if (this.#ends.acceptFrame('delivery', input.from) && input.hasEnvelope) {
          this.#loops.recordOtherEnvelope()
        }
        return []

      case 'hopLeft':
        for (const end of ENDS.filter((end) => this.hopAt(end) === input.hop)) {
          this.#ends.abandon(end, 'left', this.#tick)
        }
        return []

      case 'wake':
        return this.#wake(nowMs)
    }
  }

  #wake(nowMs: number): SenderEffect<Item>[] {
    const expired = this.#outbox.expire(nowMs).map((item) => ({ kind: 'expired', item }) as const)
    const tick = Math.floor(nowMs / this.#ports.tickMs)

    return tick > this.#tick ? [...expired, ...this.#beginTick(tick, nowMs)] : expired
  }

  /** Reviews the route, tells both of its ends that we still use them, and sends one cell. */
  #beginTick(tick: number, nowMs: number): SenderEffect<Item>[] {
    this.#tick = tick
    const hops = this.#ports.hopsAt(tick)
    const isNetworkLargeEnough = takeCensus(hops).isEnough

    this.#choice.update(hops, tick)
    this.#actOnLostLoops()

    if (isNetworkLargeEnough) {
      this.#considerLeavingEntryHop(hops)
    }

    this.#ends.beginTick(tick, hops)

    const isReady = isNetworkLargeEnough && this.#ends.areResponsive && this.#canEntryServeUs(hops)
    this.#wasReadyInLastTick = isReady

    const hellos = ENDS.flatMap((end) => {
      const to = this.hopAt(end)
      return to === undefined ? [] : ({ kind: 'sendHello', to, end } as const)
    })

    // A cell must leave within a fixed part of its tick. If we woke up after that, we send none.
    const isTooLate = nowMs > (tick + SEND_FRACTION_MAX) * this.#ports.tickMs
    const cell = isTooLate ? undefined : this.#planCell(hops, isReady)
    return cell === undefined ? hellos : [...hellos, cell]
  }

  // ---- replacing hops ---------------------------------------------------------------------------

  #actOnLostLoops(): void {
    const suspect = this.#loops.evaluate(this.#tick)
    if (suspect === undefined) {
      return
    }

    if (suspect.kind === 'middle') {
      return this.#choice.avoid(suspect.hop, this.#tick + AVOID_TICKS.lossy)
    }

    // Loops do not reveal which end drops cells. We replace the entry hop first and both hops the
    // second time, so that a hostile delivery hop cannot make its user try every entry hop in turn.
    const replacedTick = this.#entryReplacedTick
    const replacesBothEnds =
      replacedTick !== undefined && this.#tick - replacedTick < AVOID_TICKS.lossy
    this.#entryReplacedTick = replacesBothEnds ? undefined : this.#tick
    this.#ends.abandon('entry', 'lossy', this.#tick)

    if (replacesBothEnds) {
      this.#ends.abandon('delivery', 'lossy', this.#tick)
    }
  }

  #considerLeavingEntryHop(hops: readonly Hop[]): void {
    const isUseless = this.#entryStatus !== undefined && !this.#canEntryServeUs(hops)
    if (isUseless && this.#ports.random() < 1 / USELESS_ENTRY_MEAN_TICKS) {
      this.#ends.abandon('entry', 'useless', this.#tick)
    }
  }

  #canEntryServeUs(hops: readonly Hop[]): boolean {
    const status = this.#entryStatus
    const ownDigest = this.#ports.directoryDigestAt(this.#tick)
    return status !== undefined && canEntryServeUs(status, hops, ownDigest)
  }

  #onHopAbandoned(end: RouteEnd, lostSinceTick: number): void {
    this.#loops.clear()
    this.#outbox.markLostSince(lostSinceTick)

    if (end === 'entry') {
      this.#entryStatus = undefined
    }
  }

  // ---- this tick's cell -------------------------------------------------------------------------

  /** Chooses the route, the content and the moment of the cell, unless there is no route at all. */
  #planCell(hops: readonly Hop[], isReady: boolean): CellOrder<Item> | undefined {
    const { random } = this.#ports
    const tick = this.#tick
    const entryHop = this.hopAt('entry')
    const middleHops = isReady ? this.#findGoodMiddleHops(hops) : idsIn(hops, 'middle')
    const deliveryHops = idsIn(hops, 'delivery')
    if (entryHop === undefined || middleHops.length === 0 || deliveryHops.length === 0) {
      return undefined
    }

    const pickMiddleHopExcept = (excluded: PeerId | undefined) => {
      const choices = middleHops.filter((id) => id !== excluded)
      return pickOne(choices, random) as PeerId
    }

    // The schedule spreads our cells evenly over all delivery hops. The outbox tries to send a
    // message through one of those that are scheduled. A cell without a message takes the first.
    const scheduledHops = this.#deliverySchedule.advanceTo(tick, deliveryHops)
    const routes = { tick, listedHops: deliveryHops, scheduledHops, pickMiddleHopExcept }
    const attempt = isReady ? this.#outbox.beginAttempt(routes) : undefined

    const deliveryHop = attempt?.deliveryHop ?? (scheduledHops[0] as PeerId)
    const middleHop = attempt?.middleHop ?? (pickOne(middleHops, random) as PeerId)
    this.#deliverySchedule.consumeSlot(deliveryHop)

    // A cell without a message becomes a loop if it happens to go to our own delivery hop.
    const isLoop = attempt === undefined && isReady && deliveryHop === this.hopAt('delivery')
    if (isLoop) {
      this.#loops.recordSent(tick, middleHop)
    }

    const cargo = attempt ?? (isLoop ? 'loop' : 'cover')
    const sendAtMs = this.#pickSendTimeMs()

    return { kind: 'sendCell', tick, sendAtMs, entryHop, middleHop, deliveryHop, cargo }
  }

  /** Returns a random moment in the part of this tick in which cells may leave. */
  #pickSendTimeMs(): number {
    const { random, tickMs } = this.#ports
    const earliest = this.#tick + SEND_FRACTION_MIN
    const span = SEND_FRACTION_MAX - SEND_FRACTION_MIN

    return (earliest + random() * span) * tickMs
  }

  /**
   * Returns the middle hops that our entry hop reaches. Those that lose cells are left out only
   * while enough others remain, so that an entry hop cannot dictate the route by dropping cells.
   */
  #findGoodMiddleHops(hops: readonly Hop[]): PeerId[] {
    const reachable = this.#entryStatus ? findReachableMiddles(this.#entryStatus, hops) : []
    const preferred = reachable.filter((id) => !this.#choice.isAvoided(id))

    return preferred.length >= MIDDLES_MIN ? preferred : reachable
  }
}

function idsIn(hops: readonly Hop[], layer: Layer): PeerId[] {
  return hopsIn(hops, layer).map(({ id }) => id)
}
