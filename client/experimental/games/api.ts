// The public types of `joinGame()`.

import type { CallOptions, DeclaredPresence, On, Room, RoomPeer } from '../../core/index.ts'
import type { SharedDocument } from '../../features/documents/index.ts'

/**
 * The options of `joinGame()`, which must be the same for all players, except for `watch`.
 * `timeoutMs` and `signal` apply to joining.
 */
export interface GameOptions<State, Moves, Presence extends object = DeclaredPresence>
  extends CallOptions {
  /**
   * Returns the first state. Every tab calls it, but only the host's result is stored, so it may be
   * random. A read-only tab shows its own result until then. A top-level field that you add later
   * is added to stored states too.
   */
  initial(): State
  /** What the players can do, by name. */
  readonly moves: Moves
  /**
   * The number of players. Those who call `joinGame()` first are seated, and the others watch until
   * a seat is free. A read-only peer gets no seat. A user has one seat, and plays in their newest
   * tab. The seat is held for 20 seconds after their last tab has left. By default, every tab may
   * move.
   */
  readonly seats?: number
  /** Pass true to join without taking a seat. See `game.setWatching()`. Default: false. */
  readonly watch?: boolean
  /**
   * A time limit. `at` reads a time on the clock `room.now()` from the state, or returns undefined
   * for none. When that time comes, whoever is the host calls `run` once, which changes the state
   * as a move does, and so must not return a new one.
   */
  readonly deadline?: {
    at(state: NoInfer<State>): number | undefined
    run(
      state: NoInfer<State>,
      info: Pick<GameMoveInfo<Presence>, 'seats'>,
    ): ChangeStateInBracesAndReturnNothing
  }
  /**
   * Keeps a part of the state in another document, for example for a leaderboard. Each host writes
   * what `select` returns to the `hostMap` called `name`, with the room's name as the key, or
   * deletes the entry for undefined. A room has only this entry, so keep past results in the state.
   * A host that cannot write to the document logs an error, and the next host catches up.
   */
  readonly publish?: GamePublishOptions<NoInfer<State>>
}

/** What a game publishes, and where. See the option `publish` of `joinGame()`. */
export interface GamePublishOptions<State> {
  readonly document: Pick<SharedDocument, 'doc' | 'role' | 'saved' | 'error' | 'signal'> & {
    on(event: 'status', listener: () => void, options: { signal: AbortSignal }): unknown
  }
  readonly name: string
  /** Returns the value to publish, or undefined to delete the entry. */
  select(state: State): unknown
}

/**
 * What a game's `deadline.run` may return. `void` alone would also accept a new state. The name is
 * advice, because the compiler's error shows it: write `(state) => { state.list = [] }`.
 */
// biome-ignore lint/suspicious/noConfusingVoidType: a function without `return` must be accepted
type ChangeStateInBracesAndReturnNothing = void | boolean | number | string | null

/** A seat that is taken. */
export interface GameSeat<Presence extends object = DeclaredPresence> {
  /** The player's `userId`, or without logins their peer id. */
  readonly player: string
  /** The tab that plays. It is undefined while the seat is held for a player who has left. */
  readonly peer: Room<Presence>['everyone'][number] | undefined
}

/** The third parameter of a move. */
export interface GameMoveInfo<Presence extends object = DeclaredPresence> {
  /** The tab that made the move, with the presence that it had set by then. */
  readonly from: RoomPeer<Presence>
  /** Its `userId`, or without logins its peer id. Use it as the key of a score. */
  readonly player: string
  /** Its index in `seats`, or undefined in a game without seats. */
  readonly seat: number | undefined
  /** The same as `game.seats`. */
  readonly seats: readonly (GameSeat<Presence> | undefined)[]
}

/**
 * Runs on the host, and changes `state` in place. Its result is the reply to the player, so
 * returning a new state does not work. To refuse the move, throw an error: the state stays as it
 * was, and the player gets the message. A move must not be async or have other effects, because it
 * may be undone. Give `argument` a type, but check it too, because a modified client can send
 * anything.
 */
export type GameMove<State, Presence extends object = DeclaredPresence> = {
  // Only a method lets the application declare a narrower type for `argument`.
  move(state: State, argument: unknown, info: GameMoveInfo<Presence>): unknown
}['move']

/** A value that is read-only at every depth. Use it for helpers that read `game.state`. */
export type Frozen<Value> = Value extends Date | ArrayBufferView
  ? Value
  : Value extends ReadonlyMap<infer Key, infer Item>
    ? ReadonlyMap<Key, Frozen<Item>>
    : Value extends ReadonlySet<infer Item>
      ? ReadonlySet<Frozen<Item>>
      : Value extends object
        ? { readonly [Key in keyof Value]: Frozen<Value[Key]> }
        : Value

/** A game, as returned by `joinGame()`. It ends when you leave it, or close the room. */
export interface Game<
  State = unknown,
  Moves extends Record<string, (...args: never[]) => unknown> = Record<string, GameMove<State>>,
  Presence extends object = DeclaredPresence,
> {
  /** The latest state, whose objects and arrays are frozen. Each change produces a new object. */
  readonly state: Frozen<State>
  /** The seats, of which the free ones are undefined. It is empty without the option `seats`. */
  readonly seats: readonly (GameSeat<Presence> | undefined)[]
  /** This tab's index in `seats`. It is undefined until the host has given the tab a seat. */
  readonly seat: number | undefined
  /**
   * Has the host run a move, at most once, and resolves with its result once `state` shows the
   * move. Your moves are sent one at a time, each to whoever is the host by then. The default
   * timeout of 30 seconds outlasts the replacement of a frozen host.
   *
   * @throws {WaypostError} `declined` if the move threw, with its message in `cause.message`, or if
   * its state or result exceeds 60 KiB. `not-allowed` if this tab has no seat. `host-changed` if
   * the host was replaced without answering, in which case `state` shows whether the move counts.
   * @example
   * const game = await joinGame(room, {
   *   initial: () => ({ total: 0 }),
   *   moves: { add: (state, amount: number) => (state.total += amount) },
   * })
   * const total = await game.move('add', 2)
   */
  move<Name extends keyof Moves & string>(
    name: Name,
    ...rest: undefined extends Parameters<Moves[Name]>[1]
      ? [argument?: Parameters<Moves[Name]>[1], options?: CallOptions]
      : [argument: Parameters<Moves[Name]>[1], options?: CallOptions]
  ): Promise<ReturnType<Moves[Name]>>
  /**
   * With true, this tab gives up its seat, and stays to watch. With false, it takes a seat as soon
   * as one is free. Resolves once `seat` shows the outcome, which needs the host.
   *
   * @throws {WaypostError} `not-allowed` if a read-only tab asks to play.
   * @example
   * const game = await joinGame(room, { seats: 2, initial: () => ({}), moves: {} })
   * await game.setWatching(true)
   */
  setWatching(isWatching: boolean, options?: CallOptions): Promise<void>
  /**
   * Gives up this tab's seat and closes the room, whereas `room.close()` alone holds the seat. It
   * waits for the host for at most a second, so it also works offline. A host that it could not
   * reach frees the seat 20 seconds after the room's `leave` event. Calling this again is harmless.
   *
   * @example
   * const game = await joinGame(room, { seats: 2, initial: () => ({}), moves: {} })
   * await game.leave()
   */
  leave(): Promise<void>
  /**
   * Replaces the option `publish`, for a document that you have opened or reopened after joining.
   * An entry in the previous document stays there. `useGame()` calls this for you.
   *
   * @example
   * const game = await joinGame(room, { initial: () => ({ total: 0 }), moves: {} })
   * const lobby = openDocument(waypost.room('lobby'))
   * game.setPublish({ document: lobby, name: 'totals', select: (state) => state.total })
   */
  setPublish(publish: GamePublishOptions<State>): void
  /**
   * `change` means that `state` or `seats` has changed, which includes a player's presence.
   * `rollback` means that a new host has undone moves that this tab had shown. It passes the state
   * that was given up, and is followed by `change`.
   */
  readonly on: On<{ change(): void; rollback(previous: Frozen<State>): void }>
}
