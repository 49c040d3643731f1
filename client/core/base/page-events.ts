// Watches for events after which sockets may be dead: a change of network, the device waking up, or
// the page being closed.

import { watchClock } from './clock-watch.ts'

/**
 * Returns a function that stops watching. Each source of events is optional, because no global
 * implies the others: React Native has a `window` without events, and a Web Worker has events but
 * no `document`. In Node, only wake-ups are reported.
 */
export function watchNetwork(onChange: () => void): () => void {
  const stopWatchingClock = watchClock(onChange)
  const { document, navigator } = globalThis as {
    document?: Document
    navigator?: { connection?: EventTarget }
  }

  const onVisibilityChange = () => {
    if (!document?.hidden) {
      onChange()
    }
  }

  // This also fires when the page has loaded, which is often just after our first socket.
  const onPageShow = ({ persisted }: PageTransitionEvent) => persisted && onChange()

  const watching = new AbortController()
  const options = { signal: watching.signal }
  globalThis.addEventListener?.('online', onChange, options)
  globalThis.addEventListener?.('pageshow', onPageShow, options)
  document?.addEventListener('resume', onChange, options)
  document?.addEventListener('visibilitychange', onVisibilityChange, options)
  navigator?.connection?.addEventListener('change', onChange, options)

  return () => {
    watching.abort()
    stopWatchingClock()
  }
}

/**
 * Calls `onHide` when the page is closed, or put into the back/forward cache. Returns a function
 * that stops watching.
 */
export function watchPageHide(onHide: () => void): () => void {
  globalThis.addEventListener?.('pagehide', onHide)
  return () => globalThis.removeEventListener?.('pagehide', onHide)
}
