// The part of the metrics service that raises alerts. `check` compares the recent metrics with
// their thresholds, and the object's alarm calls `sendDue`, which posts notices about the alerts to
// the webhook ALERT_URL. The alerts are stored in the service's state row (state-row.ts), whose
// writes are rate-limited.

import { FULL_BUCKET, overdraw, type Rate, take } from '../../../protocol/core/base/token-bucket.ts'
import { HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { type Metrics, sumMetrics } from '../../../protocol/core/edge/metrics.ts'
import {
  ALERT_HOLD_MS,
  type Alert,
  Alerts,
  type Notice,
  type RaisedAlert,
  WEBHOOK_TIMEOUT_MS,
} from '../../../protocol/features/monitoring/alerts.ts'
import { isOutage, thresholdAlerts } from '../../../protocol/features/monitoring/goals.ts'
import type { AlertsView } from '../../../protocol/features/monitoring/view.ts'
import { Alarm } from '../../core/alarm.ts'
import { logFailure } from '../../core/log-failure.ts'
import { postJson } from '../../core/post-json.ts'
import type { HistoryTable } from './history-table.ts'
import type { StateRow } from './state-row.ts'

/** Evaluation window for alerts. Availability is evaluated over an hour. */
const ALERT_WINDOW_MS = 5 * MINUTE_MS

/**
 * Limits how often the alarm fires, because each alarm writes two rows and anyone can trigger
 * alerts. When this rate is exceeded, notifications are delayed by up to ten minutes.
 */
const ALARM_RATE: Rate = { perSecond: 1 / 600, burst: 60 }

export class Alerting {
  readonly #stateRow: StateRow
  readonly #history: HistoryTable
  readonly #webhookUrl: string | undefined
  readonly #alerts: Alerts
  readonly #alarm: Alarm
  /** A token bucket for `ALARM_RATE`. It is stored as the time at which it is full again. */
  readonly #budget: { alarmsPaidUntilMs: number }

  constructor(
    ctx: DurableObjectState,
    stateRow: StateRow,
    history: HistoryTable,
    webhookUrl: string | undefined,
  ) {
    this.#stateRow = stateRow
    this.#history = history
    this.#webhookUrl = webhookUrl === '' ? undefined : webhookUrl
    this.#budget = stateRow.restore({ alarmsPaidUntilMs: FULL_BUCKET })
    this.#alarm = new Alarm(ctx, { mayBePending: false })

    // `Alerts` changes the restored list in place, and each save of the row stores that list.
    const saved = stateRow.restore<{ alerts: Alert[] }>({ alerts: [] })
    this.#alerts = new Alerts(saved.alerts)
  }

  raise(alerts: readonly RaisedAlert[], nowMs: number): void {
    if (alerts.length === 0) {
      return
    }

    const active = this.#alerts.all.filter(({ untilMs }) => untilMs > nowMs)
    const hasNewName = alerts.some(({ name }) => !active.some((alert) => alert.name === name))

    for (const alert of alerts) {
      this.#alerts.raise(alert, nowMs)
    }

    // There are few names, and each alert lasts for minutes. Anything else is safe to lose, because
    // it is raised again for as long as its cause persists.
    if (hasNewName) {
      this.#stateRow.save()
    } else {
      this.#stateRow.saveIfDue()
    }

    this.#setAlarm()
  }

  /** Raises an alert for each threshold that the recent metrics exceed. */
  check(nowMs: number): void {
    const recent = this.#minuteTotalsWithin(ALERT_WINDOW_MS, nowMs)

    // Only the availability alert needs a whole hour of history. Reading a whole hour for every
    // report would use a fifth of the Free plan's row read quota.
    const hadAvailabilityAlert = this.#alerts.all.some(
      ({ name, untilMs }) => name === 'availability' && untilMs > nowMs - HOUR_MS,
    )
    const needsLastHour = hadAvailabilityAlert || recent.some(isOutage)
    const lastHour = needsLastHour ? this.#minuteTotalsWithin(HOUR_MS, nowMs) : []

    const exceeded = thresholdAlerts(sumMetrics(recent), lastHour)
    const alerts = exceeded.map((alert) => ({ ...alert, forMs: ALERT_HOLD_MS }))
    this.raise(alerts, nowMs)
  }

  /** Returns the alerts as GET /network/metrics shows them, newest first. */
  view(nowMs: number): AlertsView {
    const alerts = this.#alerts.all
      .toReversed()
      .map(({ name, text, sinceMs, untilMs, notifiedAtMs }) => {
        const endedAtMs = untilMs <= nowMs ? untilMs : null
        return { name, text, sinceMs, endedAtMs, isSent: notifiedAtMs !== undefined }
      })

    return { hasWebhook: this.#webhookUrl !== undefined, alerts }
  }

  /** Handles the object's alarm: sends the notices that are due, and sets the next alarm. */
  async sendDue(): Promise<void> {
    this.#alarm.onFired()

    // An alarm that has fired counts even if the bucket is empty.
    const budget = this.#budget
    budget.alarmsPaidUntilMs = overdraw(budget.alarmsPaidUntilMs, ALARM_RATE, 1, Date.now())

    // Check the thresholds again, so that an alert does not end merely because no report has
    // arrived.
    this.check(Date.now())

    const deliveries = this.#alerts
      .takeDueNotices(Date.now())
      .map(async ({ notice, markDelivered }) => {
        if (await this.#send(notice)) {
          markDelivered()
        }
      })
    await Promise.all(deliveries)

    this.#stateRow.save()
    this.#setAlarm()
  }

  /** Sets the alarm for the next notice, or for later if `ALARM_RATE` does not allow that time. */
  #setAlarm(): void {
    if (this.#webhookUrl === undefined) {
      return
    }

    // `take` is a pure function, so this spends nothing.
    const nowMs = Date.now()
    const attempt = take(this.#budget.alarmsPaidUntilMs, ALARM_RATE, 1, nowMs)
    const allowedAtMs = attempt.ok ? 0 : nowMs + attempt.retryAfterMs
    this.#alarm.noLaterThan(Math.max(allowedAtMs, this.#alerts.wakeAtMs(nowMs)))
  }

  /** Resolves to true if the webhook accepted the notice. */
  async #send(notice: Notice): Promise<boolean> {
    // A deployment may have removed the webhook while the alarm was pending.
    if (this.#webhookUrl === undefined) {
      return false
    }

    try {
      await postJson(this.#webhookUrl, notice, WEBHOOK_TIMEOUT_MS)
      return true
    } catch (error) {
      logFailure('an alert could not be sent to the webhook', error)
      return false
    }
  }

  /** Returns the counts of each minute that began in the last `windowMs`. */
  #minuteTotalsWithin(windowMs: number, nowMs: number): Metrics[] {
    const untilMs = nowMs + 1 // The end is exclusive, and a minute may have begun just now.
    return [...this.#history.totals(MINUTE_MS, untilMs - windowMs, untilMs).values()]
  }
}
