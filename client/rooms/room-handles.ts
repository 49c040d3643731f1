// Finds the room behind one of the application's handles. A feature that only may be given a room
// uses this too, so it imports none of the code of rooms.

import type { AppRoom } from './app-room.ts'

export const roomsByHandle = new WeakMap<object, AppRoom>()

/** Returns what is behind a room that the application has passed to `caller`, ready or not. */
export function getAppRoom(handle: object, caller: string): AppRoom {
  const room = roomsByHandle.get(handle)
  if (room === undefined) {
    throw new TypeError(`${caller}: the first argument must be a room, from waypost.room()`)
  }

  return room
}
