/**
 * Runs a call with a timeout, and resolves to undefined if it takes longer than `limitMs`. The call is not cancelled and may still take
 * effect.
 */
export async function within<T>(
  limitMs: number,
  ask: () => Promise<T>,
): Promise<{ readonly value: T } | undefined> {
  const late = Promise.withResolvers<undefined>()
  const timer = setTimeout(late.resolve, limitMs, undefined)
  try {
    return await Promise.race([ask().then((value) => ({ value })), late.promise])
  } finally {
    clearTimeout(timer)
  }
}

/** Calls workerd's `scheduler.wait`. The cast is needed where this file is checked with the DOM's types, whose scheduler lacks it. */
export function sleep(ms: number): Promise<void> {
  return (scheduler as unknown as { wait(ms: number): Promise<void> }).wait(ms)
}
