// Watches for events after which sockets may be dead: a change of network, the device waking up, or
// the page being closed.

import { watchClock } from './clock.ts'

/**
 * Returns a function that stops watching. Each source of events is optional, because no global
 * implies the others: React Native has a `window` without events, and a Web Worker has events but
 * no `document`. In Node, only wake-ups are reported.
 */
export function watchNetwork(changed: () => void): () => void {
  const stopWatchingClock = watchClock(changed)
  const { document, navigator } = globalThis as {
    document?: Document
    navigator?: { connection?: EventTarget }
  }
  const watching = new AbortController()
  const until = { signal: watching.signal }
  globalThis.addEventListener?.('online', changed, until)
  globalThis.addEventListener?.('pageshow', changed, until)
  document?.addEventListener('resume', changed, until)
  document?.addEventListener('visibilitychange', () => document.hidden || changed(), until)
  navigator?.connection?.addEventListener('change', changed, until)

  return () => {
    watching.abort()
    stopWatchingClock()
  }
}

/**
 * Calls `hidden` when the page is closed, or put into the back/forward cache. Returns a function
 * that stops watching.
 */
export function watchPageHide(hidden: () => void): () => void {
  globalThis.addEventListener?.('pagehide', hidden)
  return () => globalThis.removeEventListener?.('pagehide', hidden)
}
