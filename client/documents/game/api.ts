// The public types of `joinGame()`.

import type { CallOptions, DeclaredPresence, On, Room, RoomPeer } from '../../core/index.ts'

/**
 * The options of `joinGame()`, which must be the same for all players. `timeoutMs` and `signal`
 * apply to joining.
 */
export interface GameOptions<State, Moves> extends CallOptions {
  /** Returns the first state. Only the host calls it, so it may be random. */
  initial(): State
  /** What the players can do, by name. */
  readonly moves: Moves
  /**
   * The number of players. Peers are seated as they arrive, and the others watch until a player
   * leaves. A read-only peer gets no seat. A user has one seat, and plays in their newest tab. By
   * default, every tab may move.
   */
  readonly seats?: number
}

/**
 * Runs on the host, and changes `state` in place. Its result is the reply to the player. It must
 * not be async, and if it throws, nothing changes. Check `argument`, because a modified client can
 * send anything.
 */
export type GameMove<State, Presence extends object = DeclaredPresence> = (
  state: State,
  argument: never,
  info: {
    /** The tab that made the move, with the presence that it had set by then. */
    readonly from: RoomPeer<Presence>
    /** Its `userId`, or without logins its peer id. Use it as the key of a score. */
    readonly player: string
  },
) => unknown

/** A game, as returned by `joinGame()`. It ends when you close the room. */
export interface Game<
  State = unknown,
  Moves extends Record<string, (...args: never[]) => unknown> = Record<string, GameMove<State>>,
  Presence extends object = DeclaredPresence,
> {
  /** The latest state. Only moves can change it, and each change produces a new object. */
  readonly state: Readonly<State>
  /**
   * The tab that plays in each seat, or undefined if the seat is free. A player keeps the same seat
   * through a reconnect. The list is empty without the option `seats`.
   */
  readonly seats: readonly (Room<Presence>['everyone'][number] | undefined)[]
  /**
   * Has the host run a move, at most once, and resolves with its result once `state` shows the
   * move. Your moves are sent one at a time, and go to the next host if theirs has
   * stepped down. The default timeout of 30 seconds outlasts the replacement of a frozen host.
   *
   * @throws {WaypostError} `host-changed` if the host left or froze without answering, so that the
   * move may or may not count. `not-allowed` if this tab has no seat, and `declined` if the move
   * threw, or its state or result exceeds 60 KiB.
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
   * `change` means that `state` or `seats` has changed. `rollback` comes just before it if moves
   * that this tab has shown are undone, because the next host never saw them. It passes the state
   * that was given up.
   */
  readonly on: On<{ change(): void; rollback(previous: State): void }>
}
