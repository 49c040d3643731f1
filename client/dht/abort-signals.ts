// Waiting that ends early when a signal is aborted.

/** Rejects with the signal's reason when it is aborted. The work itself goes on. */
export async function orAborted<T>(waiting: Promise<T>, signal: AbortSignal): Promise<T> {
  if (signal.aborted) {
    waiting.catch(() => {}) // The caller gets the reason of the abort instead.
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

/** Resolves after this time. Rejects with the signal's reason when it is aborted before. */
export function pause(ms: number, signal: AbortSignal): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined
  const over = new Promise<void>((resolve) => {
    timer = setTimeout(resolve, ms)
  })
  return orAborted(over, signal).finally(() => clearTimeout(timer))
}
