// Loads code on demand while the network may be down.

const RETRY_MS = 2_000

/** Repeats a dynamic import until it succeeds. Resolves to undefined once the caller no longer needs the code. */
export async function loadPersistently<Code>(
  load: () => Promise<Code>,
  isUnneeded: () => boolean,
): Promise<Code | undefined> {
  while (!isUnneeded()) {
    try {
      const code = await load()
      return isUnneeded() ? undefined : code
    } catch {
      // The browser has logged the failed download. Whatever waits for the code has a timeout of its own.
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS))
    }
  }
  return undefined
}
