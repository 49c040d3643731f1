// A user of private routes. It sends one cell in every tick: with a message, a loop, or nothing.
// Its traffic does not depend on its messages. It sends a message only on a
// whole route through a network of the minimum size.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { censusOf, type Hop, hopsIn } from '../directory.ts'
import type { EntryStatus } from '../frames.ts'
import {
  AVOID_TICKS,
  LAYER_HOPS_MIN,
  LEAVE_FROM,
  LEAVE_UNTIL,
  POLL_TICKS,
  SILENT_TICKS,
  TICK_ENTRIES_MIN,
  TICK_USERS_MIN,
} from '../limits.ts'
import { pickOne } from '../random.ts'
import { Deck } from './deck.ts'
import { type ChoicePorts, type End, HopChoice } from './hop-choice.ts'
import { Loops } from './loops.ts'
import { type Outgoing, PrivateOutbox } from './outbox.ts'

export interface SenderPorts extends ChoicePorts {
  readonly tickMs: number
  /** Returns the listed hops that can be used in this tick. */
  hops(tick: number): readonly Hop[]
  /** Returns a hash of those hops and their keys. */
  listDigest(tick: number): Uint8Array
  /** Returns false if this user's own connection may be why the hop is silent. */
  isOnline(hop: PeerId): boolean
}

export type SenderInput<Item> =
  /** `remove`: the item was acknowledged, or the application gave it up. */
  | { readonly kind: 'add' | 'remove'; readonly item: Item }
  | (EntryStatus & { readonly from: PeerId })
  /** A cell came from the delivery hop. A number is the tick of one of our loops. */
  | { readonly kind: 'cell'; readonly from: PeerId; readonly content: 'cover' | 'envelope' | number }
  | { readonly kind: 'gone'; readonly hop: PeerId }
  | { readonly kind: 'wake' }

export interface CellOrder<Item> {
  readonly kind: 'cell'
  readonly tick: number
  readonly leaveAtMs: number
  readonly entry: PeerId
  readonly middle: PeerId
  readonly delivery: PeerId
  readonly load: 'cover' | 'loop' | { readonly item: Item; readonly way: 'user' | 'mailbox' }
}

export type SenderEffect<Item> =
  | CellOrder<Item>
  | { readonly kind: 'hello'; readonly to: PeerId; readonly end: End }
  | { readonly kind: 'expired'; readonly item: Item }

interface ChosenHop {
  readonly hop: Hop
  /** True if it was chosen from too few hops. The user chooses again when there are enough. */
  readonly isProvisional: boolean
  /** Ticks since the hop's last frame. Undefined before its first. */
  silentTicks?: number
  ageTicks: number
}

const ENDS = ['entry', 'delivery'] as const
/** The chance in each tick that a user leaves an entry hop that cannot forward its cells. */
const LEAVE_CHANCE = 1 / (2 * POLL_TICKS)

export class SenderMachine<Item extends Outgoing> implements Machine<SenderInput<Item>, SenderEffect<Item>> {
  /** True if the last cell could carry a message. */
  isReady = false
  readonly choice: HopChoice
  readonly #ports: SenderPorts
  readonly #deck: Deck
  readonly #loops = new Loops()
  readonly #outbox = new PrivateOutbox<Item>()
  readonly #chosen: Partial<Record<End, ChosenHop | undefined>> = {}
  /** The last status of the entry hop. */
  #status: EntryStatus | undefined
  /** When lost loops last cost the entry hop its place, while the delivery hop stayed. */
  #triedEntryTick = Number.NEGATIVE_INFINITY
  #tick = 0

  constructor(ports: SenderPorts) {
    this.#ports = ports
    this.#deck = new Deck(ports.random)
    this.choice = new HopChoice(ports)
  }

  get wakeAtMs(): number {
    return Math.min((this.#tick + 1) * this.#ports.tickMs, this.#outbox.deadlineMs)
  }

  hopAt(end: End): PeerId | undefined {
    return this.#chosen[end]?.hop.id
  }

  receive(input: SenderInput<Item>, nowMs: number): readonly SenderEffect<Item>[] {
    switch (input.kind) {
      case 'add':
      case 'remove':
        this.#outbox[input.kind](input.item)
        return []
      case 'status':
        if (this.#heard('entry', input.from)) this.#status = input
        return []
      case 'cell':
        if (this.#heard('delivery', input.from) && input.content !== 'cover')
          this.#loops.received(input.content === 'envelope' ? undefined : input.content)
        return []
      case 'gone':
        for (const end of ENDS) if (this.hopAt(end) === input.hop) this.#leave(end, 'absent')
        return []
      case 'wake': {
        const expired = this.#outbox.expire(nowMs).map((item) => ({ kind: 'expired', item }) as const)
        const tick = Math.floor(nowMs / this.#ports.tickMs)
        return tick > this.#tick ? [...expired, ...this.#begin(tick, nowMs)] : expired
      }
    }
  }

  #heard(end: End, from: PeerId): boolean {
    const chosen = this.#chosen[end]
    if (chosen?.hop.id !== from) return false
    chosen.silentTicks = 0
    return true
  }

  #begin(tick: number, nowMs: number): SenderEffect<Item>[] {
    this.#tick = tick
    const hops = this.#ports.hops(tick)
    this.choice.see(hops, tick)
    this.#judgeLoops()
    if (
      this.#status !== undefined &&
      censusOf(hops).isEnough &&
      !(this.#canMix(hops) && this.#hasCommonList())
    )
      if (this.#ports.random() < LEAVE_CHANCE) this.#leave('entry', 'absent')
    const effects: SenderEffect<Item>[] = []
    for (const end of ENDS) {
      const to = this.#keep(end, hops)
      if (to !== undefined) effects.push({ kind: 'hello', to, end })
    }
    const isHeard = (end: End) => (this.#chosen[end]?.silentTicks ?? Number.POSITIVE_INFINITY) <= SILENT_TICKS
    this.isReady =
      ENDS.every(isHeard) && censusOf(hops).isEnough && this.#canMix(hops) && this.#hasCommonList()
    const cell = this.#cell(tick, hops, nowMs)
    return cell === undefined ? effects : [...effects, cell]
  }

  #judgeLoops(): void {
    const lossy = this.#loops.judge(this.#tick)
    if (lossy === undefined) return
    if (lossy !== 'ends') return this.choice.avoid(lossy, this.#tick + AVOID_TICKS.lossy)
    // Loops do not show which end loses cells. The second time both are replaced, so that a
    // delivery hop cannot walk its user through all entry hops.
    const isBoth = this.#tick - this.#triedEntryTick < AVOID_TICKS.lossy
    this.#triedEntryTick = isBoth ? Number.NEGATIVE_INFINITY : this.#tick
    this.#leave('entry', 'lossy')
    if (isBoth) this.#leave('delivery', 'lossy')
  }

  /** Returns the hop at this end, after replacing one that is silent or not listed. */
  #keep(end: End, hops: readonly Hop[]): PeerId | undefined {
    const [chosen, other] = [this.#chosen[end], this.#chosen[end === 'entry' ? 'delivery' : 'entry']]
    if (chosen !== undefined && this.#ports.isOnline(chosen.hop.id)) {
      chosen.ageTicks++
      if (chosen.silentTicks !== undefined) chosen.silentTicks++
      const listed = hopsIn(hops, end)
      // After an outage of the edge, the list is short for a while.
      const isUnlisted = listed.length >= LAYER_HOPS_MIN && !listed.some(({ id }) => id === chosen.hop.id)
      const silentTicks = chosen.silentTicks ?? chosen.ageTicks - SILENT_TICKS
      // If both ends are silent, our own connection may be down. The next poll will show that.
      const limit = SILENT_TICKS + ((other?.silentTicks ?? 0) >= SILENT_TICKS ? POLL_TICKS : 0)
      if (isUnlisted || silentTicks > limit) this.#leave(end, 'absent')
    }
    if (chosen?.isProvisional && this.choice.ranking.includes(chosen.hop.id)) this.#leave(end, 'provisional')
    if (this.#chosen[end] === undefined) {
      const hop = this.choice.choose(end, hops, other?.hop)
      this.#chosen[end] = hop && { hop, isProvisional: !this.choice.ranking.includes(hop.id), ageTicks: 0 }
    }
    return this.hopAt(end)
  }

  #leave(end: End, why: keyof typeof AVOID_TICKS | 'provisional'): void {
    const chosen = this.#chosen[end]
    if (chosen === undefined) return
    if (why !== 'provisional') this.choice.avoid(chosen.hop.id, this.#tick + AVOID_TICKS[why])
    this.#chosen[end] = undefined
    this.#loops.clear()
    if (end === 'entry') this.#status = undefined
    if (why === 'lossy') return this.#outbox.lostSince(0)
    // Without the entry hop the last cells are lost, and without the delivery hop their receipts.
    this.#outbox.lostSince(this.#tick - (chosen.silentTicks ?? 0) - (end === 'entry' ? 1 : 2 * SILENT_TICKS))
  }

  /** Returns false if the hops would drop this user's cells, or if the entry hop narrows its routes. */
  #canMix(hops: readonly Hop[]): boolean {
    const busy = hopsIn(hops, 'entry').filter(({ users }) => users >= TICK_USERS_MIN)
    const hasCompany = (this.#status?.users ?? 0) >= TICK_USERS_MIN && busy.length >= TICK_ENTRIES_MIN
    return hasCompany && this.#reached(hops).length >= Math.max(2, hopsIn(hops, 'middle').length / 2)
  }

  /** An edge that gave this user other keys than the entry hop could recognise its cells. */
  #hasCommonList(): boolean {
    const own = this.#ports.listDigest(this.#tick)
    return this.#status?.digests.some((digest) => equalBytes(digest, own)) === true
  }

  /** The listed middle hops that the entry hop says it reaches. */
  #reached(hops: readonly Hop[]): PeerId[] {
    return idsIn(hops, 'middle').filter((id) => this.#status?.middles.includes(id))
  }

  /** Avoids lossy hops only while two others are left. Otherwise an entry hop could choose the route by dropping. */
  #middles(hops: readonly Hop[]): PeerId[] {
    if (!this.isReady) return idsIn(hops, 'middle')
    const reached = this.#reached(hops)
    const good = reached.filter((id) => !this.choice.isAvoided(id))
    return good.length >= 2 ? good : reached
  }

  #cell(tick: number, hops: readonly Hop[], nowMs: number): CellOrder<Item> | undefined {
    const { random, tickMs } = this.#ports
    const entry = this.hopAt('entry')
    const middles = this.#middles(hops)
    const deliveries = idsIn(hops, 'delivery')
    const isLate = nowMs > (tick + LEAVE_UNTIL) * tickMs
    if (isLate || entry === undefined || middles.length === 0 || deliveries.length === 0) return undefined
    const cards = this.#deck.cards(tick, deliveries)
    const pickMiddle = (other?: PeerId) =>
      pickOne(
        middles.filter((id) => id !== other),
        random,
      ) as PeerId
    const attempt = this.isReady ? this.#outbox.next(tick, cards, deliveries, pickMiddle) : undefined
    const { delivery, middle } = attempt ?? { delivery: cards[0] as PeerId, middle: pickMiddle() }
    this.#deck.take(delivery)
    const isLoop = attempt === undefined && this.isReady && delivery === this.hopAt('delivery')
    if (isLoop) this.#loops.sent(tick, middle)
    const leaveAtMs = (tick + LEAVE_FROM + random() * (LEAVE_UNTIL - LEAVE_FROM)) * tickMs
    return {
      kind: 'cell',
      tick,
      leaveAtMs,
      entry,
      middle,
      delivery,
      load: attempt ?? (isLoop ? 'loop' : 'cover'),
    }
  }
}

function idsIn(hops: readonly Hop[], layer: Hop['layer']): PeerId[] {
  return hopsIn(hops, layer).map(({ id }) => id)
}
