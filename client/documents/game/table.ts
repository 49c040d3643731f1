// What the two sides of a game share: the host's (judge.ts) and the player's (send-move.ts).

import type { Seat, StoredState } from '../../../protocol/documents/game.ts'
import type { Fields, Room } from '../../core/index.ts'
import type { HostMap, SharedDocument } from '../api.ts'

/** The name of the game's channel, and of its `hostMap`. */
export const GAME_NAME = 'waypost/game'

export type MoveRequest = readonly [name: string, argument: unknown]

export type MoveReply =
  | { readonly kind: 'done'; readonly result: unknown }
  /** With these two, the move has not run. */
  | { readonly kind: 'not-host' | 'no-seat' }

export interface Table {
  readonly room: Room<Fields>
  /** Closes with the room, and ends the game. */
  readonly document: Pick<SharedDocument, 'role' | 'signal' | 'sync'>
  readonly stored: HostMap<{ state: StoredState; seats: readonly Seat[] }>
}

/** Calls back when `room.host` is no longer `host`. Returns a function that stops watching. */
export function onReplaced(room: Table['room'], host: unknown, callback: () => void): () => void {
  const stop = room.on('host', () => {
    if (room.host !== host) {
      stop()
      callback()
    }
  })

  return stop
}
