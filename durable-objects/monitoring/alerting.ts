// Checks the recent metrics against their thresholds, stores the alerts, and sends them to the webhook ALERT_URL.

import { sumMetrics } from '../../protocol/core/edge/metrics.ts'
import { type Alert, Alerts, type Notice, type Raised } from '../../protocol/monitoring/alerts.ts'
import { isOutage, thresholdAlerts } from '../../protocol/monitoring/goals.ts'
import {
  ALERT_ANSWER_MS,
  ALERT_HOLD_MS,
  ALERT_WINDOW_MS,
  HOUR_MS,
  MINUTE_MS,
} from '../../protocol/monitoring/limits.ts'
import { Alarm } from '../core/alarm.ts'
import type { HistoryTable } from './history-table.ts'

const ALERTS_KEY = 'alerts'

export class Alerting {
  readonly #storage: DurableObjectStorage
  readonly #history: HistoryTable
  readonly #webhook: string | undefined
  readonly #alerts: Alerts
  readonly #alarm: Alarm

  constructor(ctx: DurableObjectState, history: HistoryTable, webhook: string | undefined) {
    this.#storage = ctx.storage
    this.#history = history
    this.#webhook = webhook || undefined
    this.#alerts = new Alerts(ctx.storage.kv.get<Alert[]>(ALERTS_KEY))
    this.#alarm = new Alarm(ctx, false)
  }

  raise(alerts: readonly Raised[], nowMs: number): void {
    for (const alert of alerts) this.#alerts.raise(alert, nowMs)
    if (alerts.length > 0) this.#save()
  }

  check(nowMs: number): void {
    const lastMinutes = (ms: number) => [
      ...this.#history.totals(MINUTE_MS, nowMs - ms + 1, nowMs + 1).values(),
    ]
    const recent = lastMinutes(ALERT_WINDOW_MS)
    // Only availability needs the whole hour, and reading it for every report would use a fifth of the Free plan's rows read.
    const isActive = this.#alerts.all.some(
      ({ name, untilMs }) => name === 'availability' && untilMs > nowMs - HOUR_MS,
    )
    const hour = isActive || recent.some(isOutage) ? lastMinutes(HOUR_MS) : []
    const alerts = thresholdAlerts(sumMetrics(recent), hour)
    this.raise(
      alerts.map((alert) => ({ ...alert, forMs: ALERT_HOLD_MS })),
      nowMs,
    )
  }

  view(nowMs: number) {
    const alerts = this.#alerts.all.toReversed().map(({ name, text, sinceMs, untilMs, notifiedAtMs }) => {
      return {
        name,
        text,
        sinceMs,
        endedAtMs: untilMs <= nowMs ? untilMs : null,
        isSent: notifiedAtMs !== undefined,
      }
    })
    return { hasWebhook: this.#webhook !== undefined, alerts }
  }

  async sendDue(): Promise<void> {
    this.#alarm.rang()
    // An alert must not end only because no report has come.
    this.check(Date.now())
    const due = this.#alerts.takeDue(Date.now())
    await Promise.all(due.map(async ({ notice, accepted }) => (await this.#send(notice)) && accepted()))
    this.#save()
  }

  #save(): void {
    this.#storage.kv.put(ALERTS_KEY, this.#alerts.all)
    if (this.#webhook !== undefined) this.#alarm.noLaterThan(this.#alerts.wakeAtMs(Date.now()))
  }

  /** Resolves to true if the webhook accepted the notice. */
  async #send(notice: Notice): Promise<boolean> {
    try {
      const answer = await fetch(this.#webhook ?? '', {
        method: 'POST',
        headers: { 'Content-Type': 'application/json' },
        body: JSON.stringify(notice),
        redirect: 'manual',
        signal: AbortSignal.timeout(ALERT_ANSWER_MS),
      })
      await answer.body?.cancel()
      return answer.ok
    } catch {
      return false
    }
  }
}
