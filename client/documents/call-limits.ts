// The timeout and the abort signals of a call on a document.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { CallOptions, FeatureHost } from '../core/index.ts'
import type { Replica } from './replica.ts'

/**
 * Returns the timeout and abort signals for a call. The timeout error says why the document is not
 * connected, if that is known.
 */
export function callLimits(
  what: string,
  { timeoutMs = DEFAULT_TIMEOUT_MS, signal }: CallOptions = {},
  host: FeatureHost,
  { logSync }: Replica,
) {
  const timeoutError = () => {
    const cause = logSync.connectionError
    const why = cause instanceof Error ? `: ${cause.message}` : ''
    const options = cause instanceof WaypostError ? { cause, hint: cause.hint } : { cause }

    return new WaypostError('timeout', `${what} did not finish in ${timeoutMs} ms${why}`, options)
  }

  return { timeoutMs, signal, closed: host.signal, timeoutError }
}
