// Watches for events after which sockets may be dead: a change of network, the device waking up, or the page being closed.

import { watchClock } from './clock.ts'

/** Returns a function that stops watching. Node has no network change events, so only wake-ups are reported there. */
export function watchNetwork(changed: () => void): () => void {
  const stopWatchingClock = watchClock(changed)
  if (typeof window === 'undefined') return stopWatchingClock
  const visible = () => {
    if (!document.hidden) changed()
  }
  const { connection } = navigator as Navigator & { connection?: EventTarget }
  const watching = new AbortController()
  const until = { signal: watching.signal }
  window.addEventListener('online', changed, until)
  window.addEventListener('pageshow', changed, until)
  document.addEventListener('resume', changed, until)
  document.addEventListener('visibilitychange', visible, until)
  connection?.addEventListener('change', changed, until)
  return () => {
    watching.abort()
    stopWatchingClock()
  }
}

/** Calls `hidden` when the page is closed, or put into the back/forward cache. Returns a function that stops watching. */
export function watchPageHide(hidden: () => void): () => void {
  if (typeof window === 'undefined') return () => {}
  window.addEventListener('pagehide', hidden)
  return () => window.removeEventListener('pagehide', hidden)
}
