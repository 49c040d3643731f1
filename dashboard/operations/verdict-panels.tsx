// The Alerts and Goals panels, which say whether anything needs an operator's attention.

import { dateTime, duration } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { withCodeSpans } from '../ui/code-spans.tsx'
import { Panel } from '../ui/panel.tsx'
import { Pill, type Tone } from '../ui/pill.tsx'

const ENDED_ALERTS_SHOWN = 5

type Goal = DeploymentView['goals'][number]
type Alert = DeploymentView['alerts'][number]

interface VerdictProps {
  readonly tone: Tone
  readonly state: string
  readonly text: string
  readonly detail: string
}

export function AlertPanel({ alerts, hasWebhook }: DeploymentView) {
  const active = alerts.filter(({ endedAtMs }) => endedAtMs === null)
  const ended = alerts.filter(({ endedAtMs }) => endedAtMs !== null).slice(0, ENDED_ALERTS_SHOWN)

  return (
    <Panel id="operations-alerts" title="Alerts">
      <p class="empty">
        {active.length === 0 && 'No active alerts. '}
        {!hasWebhook && 'To receive alerts through a webhook, set the ALERT_URL secret.'}
      </p>
      <ul class="verdicts">
        {[...active, ...ended].map((alert) => (
          <Verdict
            key={`${alert.name} ${alert.sinceMs}`}
            name={alert.name}
            {...describeAlert(alert, hasWebhook)}
          />
        ))}
      </ul>
    </Panel>
  )
}

function describeAlert(alert: Alert, hasWebhook: boolean): VerdictProps {
  const { text, sinceMs, endedAtMs, isSent } = alert
  const unsent = hasWebhook && !isSent ? ' Not yet delivered to the webhook.' : ''

  if (endedAtMs === null) {
    return { tone: 'bad', state: 'Active', text, detail: `Since ${dateTime(sinceMs)}.${unsent}` }
  }

  const detail = `From ${dateTime(sinceMs)}, for ${duration(endedAtMs - sinceMs)}.${unsent}`
  return { tone: 'quiet', state: 'Ended', text, detail }
}

export function GoalPanel({ goals }: DeploymentView) {
  return (
    <Panel id="operations-goals" title="Goals">
      <ul class="verdicts goals">
        {goals.map((goal) => (
          <Verdict key={goal.name} name={goal.name} {...describeGoal(goal)} />
        ))}
      </ul>
    </Panel>
  )
}

function describeGoal({ goal, value, state, advice, isAlarming }: Goal): VerdictProps {
  const detail = `Goal: ${goal}.`

  if (state === 'unknown') {
    return { tone: 'quiet', state: 'No data', text: 'No samples in this time range.', detail }
  }

  if (state === 'met') {
    return { tone: 'good', state: 'Met', text: `${value}.`, detail }
  }

  const tone = isAlarming ? 'bad' : 'warning'
  return { tone, state: 'Missed', text: `${value}.`, detail: `${detail} ${advice}` }
}

function Verdict({ name, tone, state, text, detail }: VerdictProps & { name: string }) {
  return (
    <li>
      <h3>{name}</h3>
      <Pill tone={tone}>{state}</Pill>
      <p>{withCodeSpans(text)}</p>
      <p class="detail">{withCodeSpans(detail)}</p>
    </li>
  )
}
