// What a game's host stores in the room's document, and the rules by which it changes that: who
// gets a seat, and how a player can tell that moves have been undone.
//
// Seats are stored rather than derived from the room's order of arrival, because that order starts
// afresh when the edge restarts, and a spectator could then displace a player.

/**
 * The number of hosts that a history remembers. A player who has missed more changes of host than
 * this is not told about a rollback.
 */
const HISTORY_LENGTH_MAX = 16

/** Identifies a state: the term of the host that wrote it, and how often that host had written. */
export interface Version {
  readonly term: number
  readonly writes: number
}

/** The last version by each host that a state is built on, oldest host first. */
export type History = readonly Version[]

export interface StoredState {
  readonly state: unknown
  readonly history: History
}

/** A seat is free if it is null. */
export type Seat = {
  readonly player: string
  /** The connection ids of the player's tabs, oldest first. The last one plays. */
  readonly tabs: readonly string[]
} | null

export interface Tab {
  readonly player: string
  readonly connectionId: string
}

/**
 * Players keep their seats for as long as they have a tab in the room. Free seats go to the others,
 * in the order of `present`.
 */
export function assignSeats(
  seats: readonly Seat[],
  present: readonly Tab[],
  count: number,
): Seat[] {
  const waiting = new Set(present.map(({ player }) => player))

  const seatFor = (player: string, knownTabs: readonly string[]): Seat => {
    waiting.delete(player)

    // Hosts may have seen the tabs arrive in different orders, so the stored order comes first.
    const open = present.filter((tab) => tab.player === player).map((tab) => tab.connectionId)
    const stillOpen = knownTabs.filter((tab) => open.includes(tab))
    return { player, tabs: [...new Set([...stillOpen, ...open])] }
  }

  const kept = Array.from({ length: count }, (_, index) => {
    const seat = seats[index]
    return seat && waiting.has(seat.player) ? seatFor(seat.player, seat.tabs) : null
  })

  return kept.map((seat) => {
    const [next] = waiting
    return seat === null && next !== undefined ? seatFor(next, []) : seat
  })
}

/** Returns the history after one more write by the host of this term. */
export function extendHistory(history: History, term: number): History {
  const writes = (history.find((host) => host.term === term)?.writes ?? 0) + 1
  const others = history.filter((host) => host.term !== term)

  return [...others, { term, writes }].slice(-HISTORY_LENGTH_MAX)
}

/** True if a state with this history is that version, or is built on it. */
export function includesVersion(history: History, version: Version): boolean {
  return history.some(({ term, writes }) => term === version.term && writes >= version.writes)
}

/** True if the state that replaces `before` was not built on the last write of `before`. */
export function isRollback(before: History, after: History): boolean {
  const last = before.at(-1)
  if (last === undefined) {
    return false
  }

  const isHostListed = after.some(({ term }) => term === last.term)
  const mayBeForgotten = !isHostListed && after.length >= HISTORY_LENGTH_MAX
  return !includesVersion(after, last) && !mayBeForgotten
}

// A modified client can store anything. What is malformed counts as missing, and the host replaces
// it.

export function toStoredState(value: unknown): StoredState | undefined {
  const { history } = (value ?? {}) as Partial<StoredState>
  const isValid = Array.isArray(history) && history.length > 0 && history.every(isVersion)

  return isValid ? (value as StoredState) : undefined
}

export function isVersion(value: unknown): value is Version {
  const { term, writes } = (value ?? {}) as Partial<Version>
  return Number.isFinite(term) && Number.isFinite(writes)
}

export function toSeats(value: unknown): readonly Seat[] {
  const isSeat = (seat: Seat) => seat === null || Array.isArray(seat?.tabs)
  return Array.isArray(value) && value.every(isSeat) ? value : []
}
