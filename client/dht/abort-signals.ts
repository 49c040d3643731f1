// Helpers for waits that end early when a signal is aborted.

/** Waits for the promise, but rejects with the signal's reason if the signal is aborted first. The underlying work is not cancelled. */
export async function orAborted<T>(waiting: Promise<T>, signal: AbortSignal): Promise<T> {
  if (signal.aborted) {
    waiting.catch(() => {}) // The caller gets the abort reason instead.
    throw signal.reason
  }
  let leave = () => {}
  const left = new Promise<never>((_, reject) => {
    leave = () => reject(signal.reason)
    signal.addEventListener('abort', leave, { once: true })
  })
  try {
    return await Promise.race([waiting, left])
  } finally {
    signal.removeEventListener('abort', leave)
  }
}

/** Resolves after the given delay, or rejects with the signal's reason if the signal is aborted first. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined
  const over = new Promise<void>((resolve) => {
    timer = setTimeout(resolve, ms)
  })
  return orAborted(over, signal).finally(() => clearTimeout(timer))
}
