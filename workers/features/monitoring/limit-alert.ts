// At one of Cloudflare's own limits, the metrics service cannot set the alarm that sends its
// alerts, and may not even be called. The Worker then sends that one alert itself.
//
// Isolates can agree on who has sent it only through the cache of their data centre. So the webhook
// may get several copies, and it gets no notice of the end.

import { findQuotaProblem } from '../../../protocol/core/edge/allowance/quota.ts'
import {
  ALERT_REPEAT_MS,
  createNotice,
  createQuotaAlert,
  type Notice,
  WEBHOOK_TIMEOUT_MS,
} from '../../../protocol/features/monitoring/alerts.ts'
import type { Env } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { loadThroughCache } from './data-centre-cache.ts'

let sentAtMs = 0

/** Takes the error of a call to the metrics service, and ignores it unless it is a quota's. */
export async function alertIfAtLimit(error: unknown, env: Env, requestUrl: string): Promise<void> {
  const { ALERT_URL } = env as { readonly ALERT_URL?: string }
  const problem = findQuotaProblem(error)
  const nowMs = Date.now()
  if (problem === undefined || !ALERT_URL || nowMs - sentAtMs < ALERT_REPEAT_MS) {
    return
  }

  const { forMs, ...alert } = createQuotaAlert(problem)
  const notice = createNotice({ ...alert, sinceMs: nowMs, untilMs: nowMs + forMs }, nowMs)
  const send = () => postNotice(ALERT_URL, notice)

  try {
    sentAtMs = nowMs
    await loadThroughCache(requestUrl, 'limit-alert', ALERT_REPEAT_MS, send)
  } catch (webhookError) {
    sentAtMs = 0 // The next call that fails tries again.
    logFailure('sending an alert')(webhookError)
  }
}

async function postNotice(url: string, notice: Notice): Promise<void> {
  const response = await fetch(url, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(notice),
    redirect: 'manual',
    signal: AbortSignal.timeout(WEBHOOK_TIMEOUT_MS),
  })

  await response.body?.cancel()
  if (!response.ok) {
    throw new Error(`the webhook answered with status ${response.status}`)
  }
}
