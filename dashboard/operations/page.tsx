// The Operations page: alerts, goals and metrics for the whole deployment, over an hour, a day, a
// month or a year.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { isUnauthorized } from '../edge/request.ts'
import { usePolling, useResource } from '../edge/resource.ts'
import {
  clock,
  count,
  dateTime,
  duration,
  latency,
  percent,
  regionName,
  rounded,
  UNKNOWN,
} from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { type PageProps, pageAddress } from '../router.ts'
import { ChartPanel, type ChartSpec, lineChart } from '../ui/charts.tsx'
import { Problem } from '../ui/form.tsx'
import { Panel, Pill, Table, type Tone, withCodeSpans } from '../ui/panel.tsx'

const RANGES = ['hour', 'day', 'month', 'year']
/**
 * Refreshing more often is pointless, because each point covers at least a minute and each request
 * wakes the metrics service.
 */
const REFRESH_MS = 60_000

/** The subpath names the time range, as in `#operations/day`. */
export function Page({ subpath, isVisible }: PageProps) {
  const current = RANGES.includes(subpath) ? subpath : 'hour'

  return (
    <div class="page">
      <div class="page-head">
        <h2>Operations</h2>
        <nav class="ranges" aria-label="Time range">
          {RANGES.map((range) => (
            <a
              key={range}
              class={range === current ? 'button primary' : 'button'}
              href={pageAddress('operations', range)}
              aria-current={range === current ? 'true' : undefined}
            >
              Last {range}
            </a>
          ))}
        </nav>
      </div>
      <Metrics key={current} range={current} isActive={isVisible} />
    </div>
  )
}

/** The panels are in the order in which you would investigate an incident. */
function Metrics({ range, isActive }: { range: string; isActive: boolean }) {
  const metrics = useResource<DeploymentView>(`network/metrics?range=${range}`, { isActive })
  usePolling(metrics, REFRESH_MS)

  const { value, failure, loadedAtMs } = metrics

  return (
    <div class="page">
      <p class="empty" id="operations-state">
        {!value && !failure && 'Loading…'}
        {loadedAtMs && `The last ${range}, as of ${clock(loadedAtMs)}`}
      </p>
      <p class="empty">
        Failures, refusals and sockets are counted. Requests, clients and all rates are estimates,
        because sparse requests are sampled and quiet clients report late.
      </p>
      <Problem id="operations-problem">
        {failure && `${failure.message} `}
        {isUnauthorized(failure) && <a href="#admin">Go to Administration</a>}
      </Problem>
      {value && (
        <>
          <AlertPanel {...value} />
          <GoalPanel {...value} />
          <CausePanel {...value} />
          <DeploymentHistoryPanel {...value} />
          <RegionPanel {...value} />
          <LinkPanel {...value} />
        </>
      )}
    </div>
  )
}

// ---- whether anything needs an operator's attention ---------------------------------------------

const ENDED_ALERTS_SHOWN = 5

type Goal = DeploymentView['goals'][number]
type Alert = DeploymentView['alerts'][number]

interface VerdictProps {
  readonly tone: Tone
  readonly state: string
  readonly text: string
  readonly detail: string
}

function AlertPanel({ alerts, hasWebhook }: DeploymentView) {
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

function GoalPanel({ goals }: DeploymentView) {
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

// ---- history ------------------------------------------------------------------------------------

type Point = DeploymentView['points'][number]

const REQUESTS_TITLE = 'Requests'
const REFUSALS_TITLE = 'Refusals'
const CLIENTS_TITLE = 'Clients in rooms'
const SOCKETS_TITLE = 'New sockets'

const toPercent = (fraction: number | null) => (fraction === null ? null : 100 * fraction)
const roundToHundredths = (value: number) => Math.round(value * 100) / 100
const formatPercent = (value: number) => `${count(roundToHundredths(value))} %`
const formatMs = (value: number) => `${rounded(value)} ms`

function downtimePercent({ availability }: Point): number | null {
  return availability === null ? null : toPercent(1 - availability)
}

const CHARTS: readonly ChartSpec<Point>[] = [
  lineChart(REQUESTS_TITLE, { format: rounded, value: ({ requests }) => requests }),
  lineChart('Error rate', {
    format: formatPercent,
    value: ({ errors }) => toPercent(errors),
    color: 'bad',
  }),
  lineChart(REFUSALS_TITLE, { format: rounded, value: ({ refused }) => refused, color: 'bad' }),
  lineChart(CLIENTS_TITLE, { format: rounded, value: ({ clients }) => clients }),
  lineChart(SOCKETS_TITLE, { format: rounded, value: ({ joins }) => joins }),
  lineChart('Downtime', { format: formatPercent, value: downtimePercent, color: 'bad' }),
  lineChart('Edge latency (p95)', { format: formatMs, value: ({ edgeRttMs }) => edgeRttMs }),
  lineChart('Link latency (p95)', { format: formatMs, value: ({ linkRttMs }) => linkRttMs }),
  lineChart('Message loss', {
    format: formatPercent,
    value: ({ loss }) => toPercent(loss),
    color: 'bad',
  }),
]

function DeploymentHistoryPanel({ points, stepMs }: DeploymentView) {
  // The last point is incomplete, so the charts of counts show the range's total instead of the
  // latest value.
  const describeTotal = (kind: 'requests' | 'refused' | 'joins') =>
    `${count(points.reduce((sum, point) => sum + point[kind], 0))} in total`
  const headlines = {
    [REQUESTS_TITLE]: `about ${describeTotal('requests')}`,
    [REFUSALS_TITLE]: describeTotal('refused'),
    [SOCKETS_TITLE]: `about ${describeTotal('joins')}`,
    [CLIENTS_TITLE]: `${count(points.at(-1)?.clients ?? 0)} now`,
  }

  return (
    <ChartPanel
      id="operations-history"
      note={`One point per ${stepName(stepMs)}. The last point is incomplete.`}
      charts={CHARTS}
      points={points}
      tablePoints={points.filter(({ requests, clients }) => requests + clients > 0)}
      headlineByTitle={headlines}
      hasGaps
    />
  )
}

function stepName(stepMs: number): string {
  if (stepMs < HOUR_MS) {
    return 'minute'
  }

  return stepMs === HOUR_MS ? 'hour' : 'day (UTC)'
}

// ---- metrics by cause, by region and by kind of link --------------------------------------------

const CAUSES_SHOWN = 6

function CausePanel(metrics: DeploymentView) {
  return (
    <Panel id="operations-causes" title="Causes">
      <div class="causes">
        <CauseTable title="Failed routes" causes={metrics.failedRoutes} />
        <CauseTable title="Failed object classes" causes={metrics.failedClasses} />
        <CauseTable title="Refusals, whole edge" causes={metrics.refusals} />
        <CauseTable title="Client errors" causes={metrics.clientErrors} />
      </div>
    </Panel>
  )
}

function CauseTable({ title, causes }: { title: string; causes: DeploymentView['refusals'] }) {
  const rows = causes.slice(0, CAUSES_SHOWN)
  const others = causes.slice(CAUSES_SHOWN).reduce((sum, cause) => sum + cause.count, 0)
  if (others > 0) {
    rows.push({ name: 'Others', count: others })
  }

  return (
    <Table
      label={title}
      rows={rows}
      columns={[
        { heading: title, cell: (cause) => cause.name },
        { heading: 'Count', cell: (cause) => count(cause.count) },
      ]}
    />
  )
}

function RegionPanel({ regions }: DeploymentView) {
  return (
    <Panel id="operations-regions" title="Regions">
      <Table
        label="Metrics by region"
        rows={regions}
        columns={[
          { heading: 'Region', cell: ({ region }) => regionWithCode(region) },
          { heading: 'Requests (estimated)', cell: ({ requests }) => count(requests) },
          { heading: 'Error rate', cell: ({ errors }) => percent(errors) },
          { heading: 'Edge latency (p95)', cell: ({ edgeRttMs }) => latency(edgeRttMs) },
          { heading: 'Availability', cell: ({ availability }) => percent(availability) },
          { heading: 'Message loss', cell: ({ loss }) => percent(loss) },
        ]}
      />
    </Panel>
  )
}

function regionWithCode(region: string): string {
  return region === 'unknown' ? regionName(region) : `${regionName(region)} (${region})`
}

function LinkPanel({ pairs, paths }: DeploymentView) {
  return (
    <Panel id="operations-links" title="Links">
      <div class="causes">
        <Table
          label="Links between regions"
          rows={pairs}
          columns={[
            {
              heading: 'Between',
              cell: ({ regions }) => [...new Set(regions)].map(regionName).join(' and '),
            },
            { heading: 'Latency (p95)', cell: ({ rttMs }) => latency(rttMs) },
            { heading: 'Samples', cell: ({ samples }) => count(samples) },
          ]}
        />
        <Table
          label="Links by path"
          rows={paths}
          columns={[
            { heading: 'Path', cell: ({ path }) => path },
            { heading: 'Share', cell: ({ share }) => percent(share) },
            {
              heading: 'Mean duration',
              cell: ({ meanSeconds }) =>
                meanSeconds === null ? UNKNOWN : duration(meanSeconds * 1_000),
            },
          ]}
        />
      </div>
    </Panel>
  )
}
