// What a game's host stores in the room's document, and the rules by which it changes that: who
// gets a seat, when the host must act by itself, and how a player can tell that moves have been
// undone. All times are on the room's clock, so they mean the same to the next host.
//
// Seats are stored rather than derived from the room's order of arrival, because that order starts
// afresh when the edge restarts, and a spectator could then displace a player.

/**
 * The number of hosts that a history remembers. A player who has missed more changes of host than
 * this is not told about a rollback.
 */
const HISTORY_LENGTH_MAX = 16

/** How long a seat waits for a player whose last tab has gone. That is enough for a slow reload. */
export const SEAT_HOLD_MS = 20_000

/**
 * A host that gets to a move or an alarm this late may have been frozen. Replacing a frozen host
 * takes at least twice as long.
 */
const DELAY_MAX_MS = 2_000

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
  /** The last deadline that a host has run, so that no host runs it again. */
  readonly expiredAtMs?: number | undefined
  /** The top-level fields that `initial()` has supplied so far. A move may have deleted some. */
  readonly fields?: readonly string[]
}

/** A seat is free if it is null. */
export type Seat = {
  readonly player: string
  /** The connection ids of the player's tabs, oldest first. The last one plays. */
  readonly tabs: readonly string[]
  /** Set while the player has no tab. */
  readonly heldUntilMs?: number
} | null

export interface Tab {
  readonly player: string
  readonly connectionId: string
  /** True if the tab wants no seat. */
  readonly isWatching?: boolean | undefined
}

export interface Seating {
  readonly count: number
  readonly nowMs: number
  /** False if all seated tabs had gone before this host arrived. */
  readonly hasSeenPlayers: boolean
}

/**
 * Players keep their seats for as long as they have a tab in the game, and for `SEAT_HOLD_MS` after
 * that. There is no such wait if their last tab begins to watch. Free seats go to the others, in
 * the order of `present`.
 */
export function assignSeats(
  seats: readonly Seat[],
  present: readonly Tab[],
  { count, nowMs, hasSeenPlayers }: Seating,
): Seat[] {
  const playing = present.filter((tab) => !tab.isWatching)
  const watching = present.filter((tab) => tab.isWatching).map((tab) => tab.connectionId)
  const waiting = new Set(playing.map(({ player }) => player))

  const seatFor = (player: string, knownTabs: readonly string[]): Seat => {
    waiting.delete(player)

    // Hosts may have seen the tabs arrive in different orders, so the stored order comes first.
    const open = playing.filter((tab) => tab.player === player).map((tab) => tab.connectionId)
    const stillOpen = knownTabs.filter((tab) => open.includes(tab))
    return { player, tabs: [...new Set([...stillOpen, ...open])] }
  }

  // Nobody has recorded when the last player left, and a stranger should not have to wait for a
  // game that may have been abandoned long ago.
  const isAbandoned = !hasSeenPlayers && !seats.some((seat) => seat && waiting.has(seat.player))

  const hold = ({ player, heldUntilMs: storedMs }: NonNullable<Seat>): Seat => {
    const latestMs = nowMs + SEAT_HOLD_MS
    const heldUntilMs = Math.min(storedMs ?? (isAbandoned ? nowMs : latestMs), latestMs)

    return heldUntilMs > nowMs ? { player, tabs: [], heldUntilMs } : null
  }

  const kept = Array.from({ length: count }, (_, index) => {
    const seat = seats[index]
    if (!seat) {
      return null
    }

    if (waiting.has(seat.player)) {
      return seatFor(seat.player, seat.tabs)
    }

    const isGivenUp = seat.tabs.some((tab) => watching.includes(tab))
    return isGivenUp ? null : hold(seat)
  })

  return kept.map((seat) => {
    const [next] = waiting
    return seat === null && next !== undefined ? seatFor(next, []) : seat
  })
}

/**
 * A stored state outlives a change of the rules, so this adds the top-level fields that are new in
 * `initial`. It does not bring back a field that a move has deleted.
 */
export function addNewFields(stored: StoredState, initial: unknown): StoredState {
  if (!isPlainObject(stored.state) || !isPlainObject(initial)) {
    return stored
  }

  const known = Array.isArray(stored.fields) ? stored.fields : []
  const added = Object.entries(initial).filter(([name]) => !known.includes(name))
  if (added.length === 0) {
    return stored
  }

  return {
    ...stored,
    state: { ...Object.fromEntries(added), ...stored.state },
    fields: [...known, ...added.map(([name]) => name)],
  }
}

/** Unlike `typeof`, this excludes arrays, maps, sets, dates and bytes. */
function isPlainObject(value: unknown): value is object {
  return Object.prototype.toString.call(value) === '[object Object]'
}

/** Returns the deadline that the rules have read from the state, unless it has been run. */
export function pendingDeadline(stored: StoredState, atMs: number | undefined): number | undefined {
  return Number.isFinite(atMs) && atMs !== stored.expiredAtMs ? atMs : undefined
}

/** Returns when the host must next act by itself, which is Infinity if nothing is pending. */
export function nextWakeMs(seats: readonly Seat[], deadlineMs: number | undefined): number {
  const times = [deadlineMs, ...seats.map((seat) => seat?.heldUntilMs)]
  return Math.min(...times.filter((time) => time !== undefined))
}

/** True if the host is so late that it should check whether it has been replaced. */
export function mayHaveFrozen(dueMs: number, nowMs: number): boolean {
  return nowMs - dueMs > DELAY_MAX_MS
}

/** Returns the term of the host that wrote this state. */
export function termOf({ history }: StoredState): number {
  return (history.at(-1) as Version).term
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
