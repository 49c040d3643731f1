// Applies the `timeoutMs` and the `signal` of a call for attachments.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { type FeatureHost, nowMs, within } from '../core/index.ts'
import type { AttachmentCallOptions } from './api.ts'
import { getAttachmentEdge, lastProgressAtMs, lastSuccessAtMs } from './requests.ts'

interface Limits extends AttachmentCallOptions {
  /** True if the caller would rather queue its file than wait for a chunk on a slow link. */
  readonly canQueue?: boolean
}

/**
 * Runs `work` until the caller's timeout or signal ends it. Without a `timeoutMs`, it fails only
 * once no request of this client has made progress for a while.
 */
export function withinLimits<Result>(
  host: FeatureHost,
  callName: string,
  { timeoutMs, signal, canQueue }: Limits,
  work: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const timeoutError = () => {
    const cause = getAttachmentEdge(host).problem
    const reason = cause === undefined ? '' : `: ${cause.message}`
    const problem =
      timeoutMs === undefined ? 'has stopped making progress' : `did not finish in ${timeoutMs} ms`

    return new WaypostError('timeout', `${callName} ${problem}${reason}`, { cause })
  }

  const startedAtMs = nowMs()
  const progressAtMs = () =>
    canQueue ? lastSuccessAtMs(host) : lastProgressAtMs(host, startedAtMs)

  return within(
    callName,
    { timeoutMs, signal, closed: host.signal, progressAtMs, timeoutError },
    work,
  )
}
