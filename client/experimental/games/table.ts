// What the two sides of a game share: the host's (judge.ts) and the player's (send-move.ts).

import { orAborted } from '../../../protocol/core/base/promises.ts'
import {
  type Seat,
  type StoredState,
  toSeats,
  toStoredState,
  type Version,
} from '../../../protocol/experimental/games/game.ts'
import type { Fields, ReadyRoom, RoomAccess } from '../../core/index.ts'
import type { HostMap, SharedDocument } from '../../features/documents/index.ts'
import type { GameMove, GameOptions, GameSeat } from './api.ts'

/** The name of the game's channel, and of its `hostMap`. */
export const GAME_NAME = 'waypost/game'

/** The channel on which a tab tells each host that it has joined, and whether it only watches. */
export const JOINED_CHANNEL = 'waypost/game/joined'

export type Rules = GameOptions<unknown, Record<string, GameMove<unknown, Fields>>, Fields>

export type PublishTarget = NonNullable<Rules['publish']>

export type MoveRequest = readonly [name: string, argument: unknown, sentAtMs: number]

export interface DoneReply {
  readonly kind: 'done'
  readonly result: unknown
  /** The version of the state after the move. */
  readonly version: Version
}

export type MoveReply =
  | DoneReply
  /** The move has failed, and changed nothing. */
  | { readonly kind: 'declined'; readonly message: string }
  /** With these, the move has not run. */
  | { readonly kind: 'not-host' | 'no-seat' | 'newer-tab' }

export interface Attendance {
  /** True if this tab only watches. */
  isWatching: boolean
  /** The same for each tab that has told us that it joined, by its connection id. */
  readonly others: Map<string, boolean>
}

export interface Table {
  readonly room: ReadyRoom<Fields>
  /** Has the rights of the room's members. */
  readonly access: Pick<RoomAccess, 'members' | 'findSender' | 'requireSend'>
  readonly attendance: Attendance
  /** Closes with the room, and ends the game. */
  readonly document: Pick<SharedDocument, 'role' | 'signal' | 'sync'>
  readonly stored: HostMap<{ state: StoredState; seats: readonly Seat[] }>
}

/** Everyone has the role `write` in a document with a password, so we also check the token. */
export function isReadOnly({ access, document }: Table): boolean {
  try {
    access.requireSend()
  } catch {
    return true
  }

  return document.role === 'read'
}

/** Returns the seats as the application sees them. */
export function readSeats({ room, stored }: Table, rules: Rules): (GameSeat<Fields> | undefined)[] {
  const seats = toSeats(stored.get('seats'))
  const { everyone } = room

  return Array.from({ length: rules.seats ?? 0 }, (_, index) => {
    const seat = seats[index]
    const peer = everyone.find(({ connectionId }) => connectionId === seat?.tabs.at(-1))

    return seat ? { player: seat.player, peer } : undefined
  })
}

/** Resolves with the first stored state that is wanted, which may be the current one. */
export function waitForState(
  { stored }: Table,
  isWanted: (current: StoredState) => boolean,
  signal: AbortSignal,
): Promise<StoredState> {
  const { promise, resolve } = Promise.withResolvers<StoredState>()
  const check = () => {
    const current = toStoredState(stored.get('state'))
    if (current !== undefined && isWanted(current)) {
      resolve(current)
    }
  }

  const stop = stored.on('change', check)
  check()

  return orAborted(promise, signal).finally(stop)
}

/**
 * Calls back when `room.host` is no longer `host`, which may be at once. Returns a function that
 * stops watching.
 */
export function onReplaced(room: Table['room'], host: unknown, callback: () => void): () => void {
  const check = () => {
    if (room.host !== host) {
      stop()
      callback()
    }
  }

  const stop = room.on('host', check)
  check()

  return stop
}
