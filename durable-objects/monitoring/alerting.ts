// The part of the metrics service that raises alerts. `check` compares the recent metrics with
// their thresholds, and the object's alarm calls `sendDue`, which posts notices about the alerts to
// the webhook ALERT_URL. The alerts are stored in the backlog (backlog.ts), a single row whose
// writes are rate-limited.

import { type Rate, take } from '../../protocol/core/base/token-bucket.ts'
import { HOUR_MS, MINUTE_MS } from '../../protocol/core/base/units.ts'
import { sumMetrics } from '../../protocol/core/edge/metrics.ts'
import {
  type Alert,
  Alerts,
  type Notice,
  type RaisedAlert,
} from '../../protocol/monitoring/alerts.ts'
import { isOutage, thresholdAlerts } from '../../protocol/monitoring/goals.ts'
import type { AlertsView } from '../../protocol/monitoring/view.ts'
import { Alarm } from '../core/alarm.ts'
import { postJson } from '../core/post-json.ts'
import type { Backlog } from './backlog.ts'
import type { HistoryTable } from './history-table.ts'

/** Evaluation window for alerts. Availability is evaluated over an hour. */
const ALERT_WINDOW_MS = 5 * MINUTE_MS
/** An alert ends this long after its threshold was last exceeded. */
const ALERT_HOLD_MS = 2 * MINUTE_MS
/** Timeout for the webhook's response. */
const WEBHOOK_TIMEOUT_MS = 5_000

/**
 * Limits how often the alarm fires, because each alarm writes two rows and anyone can trigger
 * alerts. When this rate is exceeded, notifications are delayed by up to ten minutes.
 */
const ALARM_RATE: Rate = { perSecond: 1 / 600, burst: 60 }

export class Alerting {
  readonly #backlog: Backlog
  readonly #history: HistoryTable
  readonly #webhookUrl: string | undefined
  readonly #alerts: Alerts
  readonly #alarm: Alarm
  /** The token bucket of `ALARM_RATE`, stored as the time at which it is full again. */
  readonly #bucket: { alarmsPaidUntilMs: number }

  constructor(
    ctx: DurableObjectState,
    backlog: Backlog,
    history: HistoryTable,
    webhookUrl: string | undefined,
  ) {
    this.#backlog = backlog
    this.#history = history
    this.#webhookUrl = webhookUrl || undefined
    this.#alerts = new Alerts(backlog.addPart<{ alerts: Alert[] }>({ alerts: [] }).alerts)
    this.#bucket = backlog.addPart({ alarmsPaidUntilMs: 0 })
    this.#alarm = new Alarm(ctx, { mayBePending: false })
  }

  raise(alerts: readonly RaisedAlert[], nowMs: number): void {
    if (alerts.length === 0) {
      return
    }

    for (const alert of alerts) {
      this.#alerts.raise(alert, nowMs)
    }

    this.#backlog.saveSoon()
    this.#setAlarm()
  }

  /** Raises an alert for each threshold that the recent metrics exceed. */
  check(nowMs: number): void {
    // Returns the totals of each minute in the last `ms`.
    const lastMinutes = (ms: number) => [
      ...this.#history.totals(MINUTE_MS, nowMs - ms + 1, nowMs + 1).values(),
    ]
    const recent = lastMinutes(ALERT_WINDOW_MS)

    // Only the availability alert needs a whole hour of history. Reading a whole hour for every
    // report would use a fifth of the Free plan's row read quota.
    const hadAvailabilityAlert = this.#alerts.all.some(
      ({ name, untilMs }) => name === 'availability' && untilMs > nowMs - HOUR_MS,
    )
    const lastHour = hadAvailabilityAlert || recent.some(isOutage) ? lastMinutes(HOUR_MS) : []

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

    // The alarm has fired already, so it takes a token even if the bucket is empty.
    const bucket = this.#bucket
    const tokenRefillMs = 1_000 / ALARM_RATE.perSecond
    bucket.alarmsPaidUntilMs = Math.max(bucket.alarmsPaidUntilMs, Date.now()) + tokenRefillMs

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

    this.#backlog.save()
    this.#setAlarm()
  }

  /** Sets the alarm for the next notice, or for later if `ALARM_RATE` does not allow that time. */
  #setAlarm(): void {
    if (this.#webhookUrl === undefined) {
      return
    }

    // This only asks when a token will be available. `sendDue` takes it when the alarm fires.
    const token = take(this.#bucket.alarmsPaidUntilMs, ALARM_RATE, 1, Date.now())
    const earliestMs = token.ok ? 0 : Date.now() + token.retryAfterMs
    this.#alarm.noLaterThan(Math.max(earliestMs, this.#alerts.wakeAtMs(Date.now())))
  }

  /** Resolves to true if the webhook accepted the notice. */
  #send(notice: Notice): Promise<boolean> {
    return postJson(this.#webhookUrl ?? '', notice, WEBHOOK_TIMEOUT_MS)
  }
}
