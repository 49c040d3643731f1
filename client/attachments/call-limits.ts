// Applies the `timeoutMs` and the `signal` of a call for attachments.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { type FeatureHost, within } from '../core/index.ts'
import type { AttachmentCallOptions } from './api.ts'
import { getAttachmentEdge, lastSuccessAtMs } from './requests.ts'

/**
 * Runs `work` until the caller's timeout or signal ends it. Without a `timeoutMs`, it fails only
 * once no request of this client has succeeded for a while.
 */
export function withinLimits<Result>(
  host: FeatureHost,
  callName: string,
  { timeoutMs, signal }: AttachmentCallOptions,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const timeoutError = () => {
    const cause = getAttachmentEdge(host).problem
    const reason = cause === undefined ? '' : `: ${cause.message}`
    const problem =
      timeoutMs === undefined
        ? `made no progress for ${DEFAULT_TIMEOUT_MS} ms`
        : `did not finish in ${timeoutMs} ms`

    return new WaypostError('timeout', `${callName} ${problem}${reason}`, { cause })
  }

  const progressAtMs = () => lastSuccessAtMs(host)
  return within(
    callName,
    { timeoutMs, signal, closed: host.signal, progressAtMs, timeoutError },
    work,
  )
}
