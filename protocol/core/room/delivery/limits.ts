// The times of a room's delivery.

/**
 * The outbox, the inboxes and the keys measure their waits in *ticks*, which their host gives them
 * at this interval while any of them is waiting. On an overloaded device, ticks come later, so it
 * waits longer instead of adding to its load.
 */
export const TICK_MS = 500
