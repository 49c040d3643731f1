// An observer that sees every cell on every link, and tries to find the sender of a message.

import type { PeerId } from '../../../../protocol/core/identity/peer-id.ts'
import type { SentCell, SimNetwork, SimUser } from './network.ts'

/** The hops that collude with the observer. */
export type Accomplices = 'none' | 'delivery' | 'entry and delivery'

interface TickRecord {
  /**
   * Cell counts per link (key `from + to`), per sender (key `from`) and per recipient (key
   * `'>' + to`).
   */
  readonly counts: Map<string, number>
  /** The cell that each user sent. */
  readonly sent: Map<PeerId, SentCell>
}

/** How many ticks the observer remembers, which is longer than any cell is in transit. */
const MEMORY_TICKS = 16

export class Observer {
  readonly #network: SimNetwork
  readonly #ticks = new Map<number, TickRecord>()

  /**
   * If `seesCover` is true, the observer recognises and ignores cover and loop cells, as if peers
   * sent none.
   */
  constructor(network: SimNetwork, seesCover = false) {
    this.#network = network
    const next = network.onCell
    network.onCell = (from, to, tick, cell) => {
      if (!seesCover || typeof cell?.cargo === 'object') {
        this.#note(from, to, tick, cell)
      }

      next(from, to, tick, cell)
    }
  }

  count(tick: number, key: string): number {
    return this.#ticks.get(tick)?.counts.get(key) ?? 0
  }

  /**
   * Returns, for each user, the probability that the user's cell in this tick took the same path as
   * `cell`, given the traffic on all links. The only parts of `cell` that it uses are the tick, the
   * delivery hop and whatever the colluding hops can see.
   */
  likelihoods(cell: SentCell, accomplices: Accomplices): Map<PeerId, number> {
    const { tick } = cell
    const share = (from: PeerId, to: PeerId) =>
      this.count(tick, from + to) / (this.count(tick, from) || 1)
    const middles = this.#network.living('middle').map(({ id }) => id)
    const chanceOf = ({ entryHop: entry, middleHop: middle }: SentCell) => {
      if (accomplices === 'none') {
        return middles.reduce(
          (sum, each) => sum + share(entry, each) * share(each, cell.deliveryHop),
          0,
        )
      }

      const isKnown = accomplices === 'entry and delivery' && entry === cell.entryHop
      return isKnown ? Number(middle === cell.middleHop) : share(entry, cell.middleHop)
    }

    return new Map(
      [...(this.#ticks.get(tick)?.sent ?? [])].map(([user, sent]) => [user, chanceOf(sent)]),
    )
  }

  #note(from: PeerId, to: PeerId, tick: number, cell: SentCell | undefined): void {
    const record = this.#ticks.get(tick) ?? { counts: new Map(), sent: new Map() }
    this.#ticks.set(tick, record)
    this.#ticks.delete(tick - MEMORY_TICKS)

    const isFirstLink = cell?.user.id === from
    const isBetweenHops = !isFirstLink && this.#network.hops.has(to)
    for (const key of isFirstLink
      ? [from]
      : isBetweenHops
        ? [from, from + to, `>${to}`]
        : [`>${to}`]) {
      record.counts.set(key, (record.counts.get(key) ?? 0) + 1)
    }

    if (isFirstLink) {
      record.sent.set(from, cell)
    }
  }
}

/** Each user's chance of being the sender of a series of messages. */
export class Suspects {
  readonly #chances: Map<PeerId, number>

  constructor(users: Iterable<PeerId>) {
    this.#chances = new Map([...users].map((user) => [user, 1]))
  }

  /** The effective size of the anonymity set, which is 2 to the power of the entropy. */
  get possibleSenders(): number {
    return (
      2 **
      [...this.#chances.values()].reduce(
        (sum, chance) => (chance > 0 ? sum - chance * Math.log2(chance) : sum),
        0,
      )
    )
  }

  update(likelihoods: ReadonlyMap<PeerId, number>): void {
    let total = 0
    for (const [user, chance] of this.#chances) {
      total += chance * (likelihoods.get(user) ?? 0)
    }

    for (const [user, chance] of this.#chances) {
      this.#chances.set(user, (chance * (likelihoods.get(user) ?? 0)) / total)
    }
  }
}

/**
 * Correlates what each user sends with a signal at the far end, such as the cells that one
 * recipient gets.
 */
export class Correlation {
  readonly #both: Float64Array
  readonly #sent: Float64Array
  #signal = 0
  #ticks = 0

  constructor(users: number) {
    this.#both = new Float64Array(users)
    this.#sent = new Float64Array(users)
  }

  add(sent: readonly number[], signal: number): void {
    this.#ticks++
    this.#signal += signal

    for (let user = 0; user < sent.length; user++) {
      this.#sent[user] = (this.#sent[user] as number) + (sent[user] as number)
      this.#both[user] = (this.#both[user] as number) + (sent[user] as number) * signal
    }
  }

  /**
   * Returns the fraction of other users that score higher than the real sender. 0 means a correct
   * guess, and random guessing gives 0.5.
   */
  rankOf(sender: SimUser, users: readonly SimUser[], draw: () => number): number {
    const scores = users.map((_, user) => {
      const covariance =
        (this.#both[user] as number) - ((this.#sent[user] as number) * this.#signal) / this.#ticks
      return covariance + draw() * 1e-6 // The noise breaks ties at random.
    })

    const own = scores[users.indexOf(sender)] as number
    return scores.filter((score) => score > own).length / (users.length - 1)
  }
}
