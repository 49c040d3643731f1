/**
 * Returns a function that sets a timer, in place of its previous one. The timer ends with the
 * signal, and does not keep a Node process alive.
 */
export function backgroundTimer(signal: AbortSignal): (ms: number, next: () => void) => void {
  let timer: ReturnType<typeof setTimeout> | undefined
  signal.addEventListener('abort', () => clearTimeout(timer))

  return (ms, next) => {
    clearTimeout(timer)
    if (!signal.aborted) {
      timer = setTimeout(next, ms)
      ;(timer as { unref?: () => void }).unref?.()
    }
  }
}
