// Helpers for loading code on demand, which can fail if the network is down or a new release has
// replaced the site's scripts.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'

/**
 * Use as `import(…).catch(loadFailed)`. It converts a failed download into a temporary error, so
 * that callers try again later.
 */
export function loadFailed(cause: unknown): never {
  const hint =
    'Check the network connection. If a new release has replaced the scripts of this site, reload the page.'
  throw new WaypostError('edge-unreachable', `a part of the client did not load: ${cause}`, {
    cause,
    hint,
  })
}

const RETRY_MS = 2_000

/**
 * Repeats a dynamic import until it succeeds. Resolves to undefined once the caller no longer needs
 * the code.
 */
export async function loadPersistently<Code>(
  load: () => Promise<Code>,
  isUnneeded: () => boolean,
): Promise<Code | undefined> {
  while (!isUnneeded()) {
    try {
      const code = await load()
      return isUnneeded() ? undefined : code
    } catch {
      // The browser has logged the failed download. Retrying indefinitely is safe, because callers
      // have their own timeouts.
      await sleep(RETRY_MS)
    }
  }
  return undefined
}
