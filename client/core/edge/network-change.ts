// Tells when the network of the device changed, or when it woke up. Then sockets may be dead.

/** Returns a function that stops watching. Does nothing in Node, which has no such events. */
export function watchNetwork(changed: () => void): () => void {
  if (typeof window === 'undefined') return () => {}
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
  return () => watching.abort()
}
