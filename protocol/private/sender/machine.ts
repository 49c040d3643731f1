// The state machine of a user of private routes. The user sends exactly one fixed-size packet (a
// *cell*) per tick of time, so its traffic pattern does not depend on its messages. A cell carries
// a message, cover traffic, or a *loop* that returns to the user and so tests the route. It sends
// real messages only when it has a working route and the network has reached its minimum size.
//
// A cell passes through three peers: one hop from each layer of the edge's directory. The user
// keeps its entry hop and its delivery hop, the *ends* of its route, and picks a new middle hop for
// each cell.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { pickOne } from '../../core/base/random.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { type Hop, hopsIn, takeCensus } from '../directory.ts'
import type { EntryStatus } from '../frames.ts'
import {
  AVOID_TICKS,
  LAYER_HOPS_MIN,
  POLL_TICKS,
  SEND_FRACTION_MAX,
  SEND_FRACTION_MIN,
  SILENT_TICKS,
  TICK_ENTRIES_MIN,
  TICK_USERS_MIN,
} from '../limits.ts'
import { type End, HopChoice } from './hop-choice.ts'
import { Loops } from './loops.ts'
import { DeliverySchedule, type Outgoing, PrivateOutbox } from './outbox.ts'
import type { CellOrder, SenderEffect, SenderInput, SenderPorts } from './types.ts'

interface ChosenHop {
  readonly hop: Hop
  /**
   * True if the hop was chosen while its layer had too few hops. The user chooses again once the
   * layer has enough.
   */
  readonly isProvisional: boolean
  /** Ticks since the hop's last frame, or undefined if it has not sent one yet. */
  silentTicks?: number
  /** Ticks since we chose the hop, not counting those in which we were offline. */
  ageTicks: number
}

export const ENDS = ['entry', 'delivery'] as const
/** The probability per tick that a user abandons an entry hop that cannot forward its cells. */
const ABANDON_CHANCE = 1 / (2 * POLL_TICKS)
/** With fewer middle hops to choose from, the entry hop would dictate the route. */
const MIDDLES_MIN = 2

export class SenderMachine<Item extends Outgoing>
  implements Machine<SenderInput<Item>, SenderEffect<Item>>
{
  readonly #ports: SenderPorts
  readonly #choice: HopChoice
  readonly #schedule: DeliverySchedule
  readonly #loops = new Loops()
  readonly #outbox = new PrivateOutbox<Item>()
  readonly #chosen: Partial<Record<End, ChosenHop | undefined>> = {}
  /** The most recent status frame from the entry hop. */
  #status: EntryStatus | undefined
  /**
   * The last tick in which we replaced the entry hop, but not the delivery hop, because of lost
   * loops.
   */
  #entryReplacedTick: number | undefined
  #tick = 0
  #isReady = false

  constructor(ports: SenderPorts) {
    this.#ports = ports
    this.#schedule = new DeliverySchedule(ports.random)
    this.#choice = new HopChoice(ports)
  }

  get wakeAtMs(): number {
    return Math.min((this.#tick + 1) * this.#ports.tickMs, this.#outbox.deadlineMs)
  }

  /** True if the route was ready to carry a message in the most recent tick. */
  get isReady(): boolean {
    return this.#isReady
  }

  /** Our order of preference among hops, which the host saves for the next session. */
  get ranking(): readonly PeerId[] {
    return this.#choice.ranking
  }

  hopAt(end: End): PeerId | undefined {
    return this.#chosen[end]?.hop.id
  }

  receive(input: SenderInput<Item>, nowMs: number): readonly SenderEffect<Item>[] {
    switch (input.kind) {
      case 'add':
        this.#outbox.add(input.item)
        return []

      case 'remove':
        this.#outbox.remove(input.item)
        return []

      case 'status':
      case 'cell':
      case 'loop':
        this.#onFrame(input)
        return []

      case 'hopLeft':
        for (const end of ENDS) {
          if (this.hopAt(end) === input.hop) {
            this.#abandonHop(end, 'absent')
          }
        }

        return []

      case 'wake': {
        const expired = this.#outbox
          .expire(nowMs)
          .map((item) => ({ kind: 'expired', item }) as const)
        const tick = Math.floor(nowMs / this.#ports.tickMs)

        return tick > this.#tick ? [...expired, ...this.#beginTick(tick, nowMs)] : expired
      }
    }
  }

  /** Status frames count only if they come from our entry hop, and cells from our delivery hop. */
  #onFrame(frame: Extract<SenderInput<Item>, { from: PeerId }>): void {
    const chosen = this.#chosen[frame.kind === 'status' ? 'entry' : 'delivery']
    if (chosen?.hop.id !== frame.from) {
      return
    }

    chosen.silentTicks = 0

    if (frame.kind === 'status') {
      this.#status = frame
    } else if (frame.kind === 'loop') {
      this.#loops.recordReturn(frame.sentTick)
    } else if (frame.content === 'envelope') {
      this.#loops.recordOtherEnvelope()
    }
  }

  /** Starts a tick: reviews the route, greets both of its ends, and sends one cell. */
  #beginTick(tick: number, nowMs: number): SenderEffect<Item>[] {
    this.#tick = tick
    const hops = this.#ports.hops(tick)
    this.#choice.update(hops, tick)
    this.#evaluateLoops()

    // We abandon a useless entry hop at a random moment, so that its users do not all move at once.
    if (this.#isEntryUseless(hops) && this.#ports.random() < ABANDON_CHANCE) {
      this.#abandonHop('entry', 'absent')
    }

    const effects: SenderEffect<Item>[] = []
    for (const end of ENDS) {
      const to = this.#ensureHop(end, hops)
      if (to !== undefined) {
        effects.push({ kind: 'hello', to, end })
      }
    }

    this.#isReady = this.#hasWorkingRoute(hops)

    const cell = this.#planCell(tick, hops, nowMs)
    return cell === undefined ? effects : [...effects, cell]
  }

  /** Returns true if the network is large enough, but our entry hop reports it cannot serve us. */
  #isEntryUseless(hops: readonly Hop[]): boolean {
    if (this.#status === undefined || !takeCensus(hops).isEnough) {
      return false
    }

    return !this.#canMix(hops) || !this.#hasCommonList()
  }

  #hasWorkingRoute(hops: readonly Hop[]): boolean {
    const isResponsive = (end: End) => (this.#chosen[end]?.silentTicks ?? Infinity) <= SILENT_TICKS

    return (
      ENDS.every(isResponsive) &&
      takeCensus(hops).isEnough &&
      this.#canMix(hops) &&
      this.#hasCommonList()
    )
  }

  #evaluateLoops(): void {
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
    this.#abandonHop('entry', 'lossy')

    if (replacesBothEnds) {
      this.#abandonHop('delivery', 'lossy')
    }
  }

  /**
   * Returns the hop at this end of the route, after replacing it if it is silent or no longer
   * listed.
   */
  #ensureHop(end: End, hops: readonly Hop[]): PeerId | undefined {
    const chosen = this.#chosen[end]
    const other = this.#chosen[end === 'entry' ? 'delivery' : 'entry']

    if (chosen !== undefined && this.#ports.isOnline(chosen.hop.id)) {
      chosen.ageTicks++
      if (chosen.silentTicks !== undefined) {
        chosen.silentTicks++
      }

      if (isUnlisted(chosen, hopsIn(hops, end)) || isSilent(chosen, other)) {
        this.#abandonHop(end, 'absent')
      }
    }

    // The *ranking* is our order of preference, which omits the hops of a layer that is too small.
    // If a provisional hop appears in it, its layer has grown, so we choose again among all hops.
    if (chosen?.isProvisional && this.#choice.ranking.includes(chosen.hop.id)) {
      this.#abandonHop(end, 'provisional')
    }

    if (this.#chosen[end] === undefined) {
      const hop = this.#choice.choose(end, hops, other?.hop)
      this.#chosen[end] = hop && {
        hop,
        isProvisional: !this.#choice.ranking.includes(hop.id),
        ageTicks: 0,
      }
    }

    return this.hopAt(end)
  }

  /** Gives up the hop at this end, and has the messages that it may have lost sent again. */
  #abandonHop(end: End, reason: keyof typeof AVOID_TICKS | 'provisional'): void {
    const chosen = this.#chosen[end]
    if (chosen === undefined) {
      return
    }

    if (reason !== 'provisional') {
      this.#choice.avoid(chosen.hop.id, this.#tick + AVOID_TICKS[reason])
    }

    this.#chosen[end] = undefined
    this.#loops.clear()

    if (end === 'entry') {
      this.#status = undefined
    }

    if (reason === 'lossy') {
      // Any cell that we have ever sent through this hop may have been lost.
      return this.#outbox.markLostSince(0)
    }

    // If the entry hop failed, our latest cells were lost. If the delivery hop failed, the receipts
    // for them were lost.
    const lastSeenTick = this.#tick - (chosen.silentTicks ?? 0)
    const inTransitTicks = end === 'entry' ? 1 : 2 * SILENT_TICKS
    this.#outbox.markLostSince(lastSeenTick - inTransitTicks)
  }

  /**
   * Returns false if the hops would drop our cells for lack of other traffic, or if the entry hop
   * offers too few middle hops.
   */
  #canMix(hops: readonly Hop[]): boolean {
    const busyEntries = hopsIn(hops, 'entry').filter(({ users }) => users >= TICK_USERS_MIN)
    const hasEnoughTraffic =
      (this.#status?.users ?? 0) >= TICK_USERS_MIN && busyEntries.length >= TICK_ENTRIES_MIN
    const middlesNeeded = Math.max(MIDDLES_MIN, hopsIn(hops, 'middle').length / 2)

    return hasEnoughTraffic && this.#reachableMiddles(hops).length >= middlesNeeded
  }

  /**
   * Checks that we have the same directory as our entry hop. An edge that gave us other public keys
   * for the hops than it gives everyone else could recognize our cells.
   */
  #hasCommonList(): boolean {
    const ownDigest = this.#ports.listDigest(this.#tick)
    return this.#status?.digests.some((digest) => equalBytes(digest, ownDigest)) === true
  }

  /** Returns the listed middle hops that the entry hop reports as reachable. */
  #reachableMiddles(hops: readonly Hop[]): PeerId[] {
    return idsIn(hops, 'middle').filter((id) => this.#status?.middles.includes(id))
  }

  /**
   * Returns the middle hops to choose from. Hops that lose cells are avoided only while at least
   * two others remain, so that an entry hop cannot dictate the route by dropping cells.
   */
  #usableMiddles(hops: readonly Hop[]): PeerId[] {
    if (!this.#isReady) {
      return idsIn(hops, 'middle')
    }

    const reachable = this.#reachableMiddles(hops)
    const preferred = reachable.filter((id) => !this.#choice.isAvoided(id))
    return preferred.length >= MIDDLES_MIN ? preferred : reachable
  }

  /** Chooses the route, the content and the moment of this tick's cell, if we can send one. */
  #planCell(tick: number, hops: readonly Hop[], nowMs: number): CellOrder<Item> | undefined {
    const { random, tickMs } = this.#ports
    const entry = this.hopAt('entry')
    const middles = this.#usableMiddles(hops)
    const deliveries = idsIn(hops, 'delivery')
    const isLate = nowMs > (tick + SEND_FRACTION_MAX) * tickMs
    if (isLate || entry === undefined || middles.length === 0 || deliveries.length === 0) {
      return undefined
    }

    // The schedule spreads our cells evenly over all delivery hops, with or without messages. Each
    // *slot* is one turn of one delivery hop. A cell without a message takes the first slot.
    const slots = this.#schedule.advanceTo(tick, deliveries)
    const pickMiddle = (excluded?: PeerId) => {
      const choices = middles.filter((id) => id !== excluded)
      return pickOne(choices, random) as PeerId
    }

    const attempt = this.#isReady
      ? this.#outbox.beginAttempt(tick, slots, deliveries, pickMiddle)
      : undefined
    const { delivery, middle } = attempt ?? { delivery: slots[0] as PeerId, middle: pickMiddle() }
    this.#schedule.consumeSlot(delivery)

    // A cell without a message becomes a loop if it happens to go to our own delivery hop.
    const isLoop = attempt === undefined && this.#isReady && delivery === this.hopAt('delivery')
    if (isLoop) {
      this.#loops.recordSent(tick, middle)
    }

    const sendAtMs =
      (tick + SEND_FRACTION_MIN + random() * (SEND_FRACTION_MAX - SEND_FRACTION_MIN)) * tickMs
    const filler = isLoop ? 'loop' : 'cover'

    return { kind: 'cell', tick, sendAtMs, entry, middle, delivery, cargo: attempt ?? filler }
  }
}

/**
 * After an edge outage the list is incomplete for a while, so a hop counts as unlisted only if its
 * layer has enough hops.
 */
function isUnlisted({ hop }: ChosenHop, layer: readonly Hop[]): boolean {
  return layer.length >= LAYER_HOPS_MIN && !layer.some(({ id }) => id === hop.id)
}

/** `other` is the hop at the other end of the route. */
function isSilent(chosen: ChosenHop, other: ChosenHop | undefined): boolean {
  // A hop that has never sent a frame counts as silent only from `SILENT_TICKS` after we chose it.
  const silentTicks = chosen.silentTicks ?? chosen.ageTicks - SILENT_TICKS

  // If both ends are silent, our own connection may be down. We wait for the next directory poll to
  // find out.
  const isOtherSilent = (other?.silentTicks ?? 0) >= SILENT_TICKS
  return silentTicks > SILENT_TICKS + (isOtherSilent ? POLL_TICKS : 0)
}

function idsIn(hops: readonly Hop[], layer: Hop['layer']): PeerId[] {
  return hopsIn(hops, layer).map(({ id }) => id)
}
