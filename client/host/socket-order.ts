// Chromium opens one WebSocket to a host at a time, so each socket delays those behind it by a
// round trip. Background work therefore lets the sockets go first for which the user is waiting.

import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { BaseWaypost } from '../core/api.ts'
import { oncePer } from '../core/base/once-per.ts'

/** A socket that has not begun to open by then is stuck, and must not keep mail from arriving. */
const HOLD_MS_MAX = 2_000

const getHolds = oncePer((_waypost: BaseWaypost) => new Set<Promise<void>>())

/** `opening` must resolve once the visible thing's socket has begun to open, or is not needed. */
export function holdBackgroundSockets(waypost: BaseWaypost, opening: Promise<void>): void {
  const holds = getHolds(waypost)
  holds.add(opening)
  void opening.then(() => holds.delete(opening))
}

/** Calls `start`, which opens a background socket, as soon as nothing holds it back. */
export function startAfterVisible(waypost: BaseWaypost, start: () => void): void {
  const holds = getHolds(waypost)

  if (holds.size === 0) {
    start()
  } else {
    void withDeadline(Promise.all(holds), HOLD_MS_MAX, () => holds.clear()).then(start)
  }
}
