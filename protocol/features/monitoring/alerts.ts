// Tracks the lifecycle of alerts. An alert stays active for as long as it keeps being raised. The
// webhook is notified when an alert starts, once an hour while it lasts, and when it ends.

import { HOUR_MS, MINUTE_MS } from '../../core/base/units.ts'
import {
  describeVerdict,
  type Evidence,
  isAllowance,
  type Verdict,
} from '../../core/edge/verdict.ts'

/** The webhook is reminded of an active alert at this interval. */
export const ALERT_REPEAT_MS = HOUR_MS
/** An alert ends this long after its cause was last seen. */
export const ALERT_HOLD_MS = 2 * MINUTE_MS
/** Timeout for the webhook's response. */
export const WEBHOOK_TIMEOUT_MS = 5_000
/** A failed webhook notification is retried at this interval. */
const ALERT_RETRY_MS = 20_000
/** We stop retrying this long after the alert has ended. */
const RETRY_CUTOFF_MS = HOUR_MS
/**
 * Maximum number of active alerts with the same name. Alerts about further subjects are merged into
 * the newest of these alerts, so that an attacker cannot flood the webhook.
 */
const ALERT_SUBJECTS_MAX = 8
/** Beyond this many alerts, each new one displaces the oldest that has ended, if there is one. */
const PRUNE_ABOVE_ALERTS = 50

export interface RaisedAlert {
  readonly name: string
  /**
   * Alerts with the same name but different subjects are tracked separately, so that one cannot
   * hide another.
   */
  readonly subject?: string
  readonly text: string
  /** The alert ends after this many milliseconds, unless it is raised again. */
  readonly forMs: number
}

export interface Alert {
  readonly name: string
  readonly subject: string
  text: string
  readonly sinceMs: number
  untilMs: number
  /** When the webhook last accepted a notice. */
  notifiedAtMs?: number
  /** When the last notice was sent, if the webhook has not accepted it. */
  triedAtMs?: number | undefined
}

export interface Notice {
  readonly text: string
  readonly alert: string
  readonly state: 'started' | 'continues' | 'ended'
  readonly sinceMs: number
}

export class Alerts {
  /** All alerts, oldest first. The host persists this array. */
  readonly all: Alert[]

  constructor(stored: Alert[] = []) {
    this.all = stored
  }

  raise({ name, subject = '', text, forMs }: RaisedAlert, nowMs: number): void {
    const untilMs = nowMs + forMs

    const existing = this.#findAlertToExtend(name, subject, nowMs)
    if (existing !== undefined) {
      existing.text = text
      existing.untilMs = untilMs
      return
    }

    this.all.push({ name, subject, text, sinceMs: nowMs, untilMs })

    const oldestEnded = this.all.findIndex((alert) => alert.untilMs <= nowMs)
    if (this.all.length > PRUNE_ABOVE_ALERTS && oldestEnded >= 0) {
      this.all.splice(oldestEnded, 1)
    }
  }

  /**
   * Returns the notices to send now. The host calls `markDelivered` for each one that the webhook
   * accepts.
   */
  takeDueNotices(nowMs: number): { readonly notice: Notice; markDelivered(): void }[] {
    const due = this.all.filter((alert) => dueAtMs(alert, nowMs) <= nowMs)
    return due.map((alert) => {
      const notice = createNotice(alert, nowMs)
      alert.triedAtMs = nowMs

      const markDelivered = () => {
        alert.notifiedAtMs = nowMs
        alert.triedAtMs = undefined
      }

      return { notice, markDelivered }
    })
  }

  /** Returns when the next notice is due, or infinity. */
  wakeAtMs(nowMs: number): number {
    return Math.min(...this.all.map((alert) => dueAtMs(alert, nowMs)))
  }

  #findAlertToExtend(name: string, subject: string, nowMs: number): Alert | undefined {
    const active = this.all.filter((alert) => alert.name === name && nowMs < alert.untilMs)

    const sameSubject = active.find((alert) => alert.subject === subject)
    if (sameSubject !== undefined) {
      return sameSubject
    }

    // Once a name has too many subjects, the last one that fitted stands in for all further ones.
    const isFull = active.length >= ALERT_SUBJECTS_MAX
    return isFull ? active[ALERT_SUBJECTS_MAX - 1] : undefined
  }
}

/** Returns when an alert's next notice is due, or infinity if it needs no more. */
function dueAtMs({ sinceMs, untilMs, notifiedAtMs, triedAtMs }: Alert, nowMs: number): number {
  const wasEndAnnounced = (notifiedAtMs ?? 0) >= untilMs
  const isTooOldToRetry = nowMs > untilMs + RETRY_CUTOFF_MS
  if (wasEndAnnounced || isTooOldToRetry) {
    return Number.POSITIVE_INFINITY
  }

  if (triedAtMs !== undefined) {
    return triedAtMs + ALERT_RETRY_MS
  }

  // The first notice is due at once, and the next one after an hour or when the alert ends.
  return notifiedAtMs === undefined ? sinceMs : Math.min(untilMs, notifiedAtMs + ALERT_REPEAT_MS)
}

export function createNotice(
  { name, text, sinceMs, untilMs, notifiedAtMs }: Alert,
  nowMs: number,
): Notice {
  const activeState = notifiedAtMs === undefined ? 'started' : 'continues'
  const state = nowMs >= untilMs ? 'ended' : activeState
  const details = state === 'ended' ? `Its last message was: ${text}` : text
  return { text: `Waypost alert "${name}" ${state}. ${details}`, alert: name, state, sinceMs }
}

// ---- the alerts of the verdict on the edge ------------------------------------------------------

/** Refused clients pause before they try again, and the alert must outlast those pauses. */
const QUOTA_HOLD_MS = 10 * MINUTE_MS

export function listVerdictAlerts({ parts }: Verdict, { refusals }: Evidence): RaisedAlert[] {
  const alerts: RaisedAlert[] = refusals.map(({ problem }) => createQuotaAlert(problem))

  for (const [subject, part] of Object.entries(parts)) {
    if (part.status === 'unavailable') {
      const text = `${describeVerdict({ ...part, status: part.status })} The edge's log has the errors.`
      alerts.push({ name: 'outage', subject, text, forMs: ALERT_HOLD_MS })
    }
  }

  return alerts
}

export function createQuotaAlert(problem: string): Required<RaisedAlert> {
  if (isAllowance(problem)) {
    const text =
      'A write was refused for the daily allowance of a user or address. Other users are not affected. If ordinary use of your app needs more, raise ALLOWANCE_SCALE.'
    return { name: 'quota', subject: 'allowance', text, forMs: QUOTA_HOLD_MS }
  }

  const advice = problem.includes('Cloudflare')
    ? "Change the plan or the spending limit in Cloudflare's dashboard, under Billing."
    : 'Free some space on its server.'
  const text = `${describeVerdict({ status: 'quota', reason: problem })} This affects all users. ${advice}`
  return { name: 'quota', subject: 'edge', text, forMs: QUOTA_HOLD_MS }
}
