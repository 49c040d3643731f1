// Downloads the parts of the client that a page needs only later, or not at all. That can fail if
// the network is down, or if a new release has replaced the site's scripts.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { sleep, withDeadline } from '../../../protocol/core/base/promises.ts'

/**
 * How often a download is tried by default. The delays between these attempts add up to less than a
 * second, after which the caller gets the error.
 */
const DEFAULT_ATTEMPTS = 3
const RETRY_BASE_MS = 250
const RETRY_MAX_MS = 5_000

/** Browsers let a download hang for minutes. This is ample for any of them on a 2G network. */
const DOWNLOAD_TIMEOUT_MS = 60_000

export interface LoadOptions {
  /**
   * Repeats a failed download for as long as this returns true. Use it for background work, where
   * there is no caller who could get the error and try again.
   */
  readonly retryWhile?: () => boolean
  /** The resource whose handles show the error while `retryWhile` repeats the download. */
  readonly shownOn?: FailureDisplay | undefined
}

export interface FailureDisplay {
  setFailure(error: WaypostError): void
  clearFailure(error: WaypostError): void
}

const loadErrors = new WeakSet<object>()

/**
 * Returns the error if it comes from `loadCode`. Unlike an outage, that may last until the page is
 * reloaded, so even a handle that is ready shows it.
 */
export function asLoadError(error: unknown): WaypostError | undefined {
  return loadErrors.has(error as object) ? (error as WaypostError) : undefined
}

function createLoadError(cause: unknown): WaypostError {
  const error = new WaypostError(
    'edge-unreachable',
    `a part of the client did not load: ${cause}`,
    {
      cause,
      hint: 'Check the network connection. If a new release has replaced the scripts of this site, reload the page.',
    },
  )

  loadErrors.add(error)
  return error
}

/**
 * Runs a dynamic import, and repeats it if it fails. Every `import()` of a page's code goes
 * through this function.
 *
 * @throws {WaypostError} `edge-unreachable`, which is temporary: a later call starts afresh.
 * @example
 * const loadStreams = (options?: LoadOptions) => loadCode(() => import('./streams.ts'), options)
 */
export async function loadCode<Code>(
  download: () => Promise<Code>,
  { retryWhile, shownOn }: LoadOptions = {},
): Promise<Code> {
  let error: WaypostError | undefined

  for (let failures = 1; ; failures++) {
    try {
      const code = await download()
      if (error !== undefined) {
        shownOn?.clearFailure(error)
      }

      return code
    } catch (cause) {
      const isLasting = failures >= DEFAULT_ATTEMPTS
      const shouldRetry = retryWhile?.() ?? !isLasting
      if (!shouldRetry) {
        throw createLoadError(cause)
      }

      if (isLasting && shownOn !== undefined) {
        error ??= asLoadError(cause) ?? createLoadError(cause)
        shownOn.setFailure(error)
      }
    }

    await sleep(Math.min(RETRY_BASE_MS * 2 ** (failures - 1), RETRY_MAX_MS))
  }
}

/** Waits for downloads on behalf of a call that has no timeout of its own. */
export function withDownloadTimeout<Code>(downloads: Promise<Code>): Promise<Code> {
  return withDeadline(downloads, DOWNLOAD_TIMEOUT_MS, () => {
    const message = `a part of the client did not load in ${DOWNLOAD_TIMEOUT_MS} ms`
    throw new WaypostError('edge-unreachable', message, { hint: 'Check the network connection.' })
  })
}
