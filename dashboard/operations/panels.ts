// The panels of the Operations page, in the order that you would use to investigate an incident:
// alerts, goals, causes, history, regions.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { ChartPanel, lineChart } from '../chart.ts'
import { make, panel } from '../dom.ts'
import { count, dateTime, duration, latency, percent, rounded, UNKNOWN } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { regionName } from '../regions.ts'
import { Table } from '../table.ts'

const ENDED_ALERTS_SHOWN = 5
const CAUSES_SHOWN = 6

type Point = DeploymentView['points'][number]
type Goal = DeploymentView['goals'][number]
type Alert = DeploymentView['alerts'][number]
type Show = (metrics: DeploymentView) => void

interface Panel {
  readonly element: HTMLElement
  readonly show: Show
}

export function panels(): Panel[] {
  return [alertPanel(), goalPanel(), causePanel(), chartPanel(), regionPanel(), linkPanel()]
}

const section = (id: string, title: string, ...content: Node[]) =>
  panel({ id: `operations-${id}`, title }, ...content)

/** Renders text between backticks as code. */
const withCode = (text: string) =>
  text.split('`').map((part, at) => (at % 2 === 0 ? part : make('code', {}, part)))

function item(
  title: string,
  tone: string,
  state: string,
  ...lines: readonly string[]
): HTMLElement {
  const texts = lines
    .filter((line) => line !== '')
    .map((line, at) => make('p', at === 0 ? {} : { class: 'detail' }, ...withCode(line)))
  return make(
    'li',
    {},
    make('h3', {}, title),
    make('span', { class: 'badge', 'data-tone': tone }, state),
    ...texts,
  )
}

function alertPanel(): Panel {
  const list = make('ul', { class: 'verdicts' })
  const note = make('p', { class: 'empty' })
  const show: Show = ({ alerts, hasWebhook }) => {
    const active = alerts.filter(({ endedAtMs }) => endedAtMs === null)
    const ended = alerts.filter((alert) => !active.includes(alert)).slice(0, ENDED_ALERTS_SHOWN)
    list.replaceChildren(...[...active, ...ended].map((alert) => alertItem(alert, hasWebhook)))
    const sentences = [
      active.length === 0 && 'No active alerts.',
      !hasWebhook && 'To receive alerts through a webhook, set the ALERT_URL secret.',
    ]
    note.textContent = sentences.filter(Boolean).join(' ')
  }
  return { element: section('alerts', 'Alerts', note, list), show }
}

function alertItem(
  { name, text, sinceMs, endedAtMs, isSent }: Alert,
  hasWebhook: boolean,
): HTMLElement {
  const time =
    endedAtMs === null
      ? `Since ${dateTime(sinceMs)}.`
      : `From ${dateTime(sinceMs)}, for ${duration(endedAtMs - sinceMs)}.`
  const unsent = hasWebhook && !isSent ? ' Not yet delivered to the webhook.' : ''
  const [tone, state] = endedAtMs === null ? ['bad', 'Active'] : ['quiet', 'Ended']
  return item(name, tone, state, text, time + unsent)
}

function goalPanel(): Panel {
  const list = make('ul', { class: 'verdicts goals' })
  return {
    element: section('goals', 'Goals', list),
    show: ({ goals }) => list.replaceChildren(...goals.map(goalItem)),
  }
}

function goalItem({ name, goal, value, state, advice, isAlarming }: Goal): HTMLElement {
  if (state === 'unknown')
    return item(name, 'quiet', 'No data', 'No samples in this time range.', `Goal: ${goal}.`)
  if (state === 'met') return item(name, 'good', 'Met', `${value}.`, `Goal: ${goal}.`)
  return item(name, isAlarming ? 'bad' : 'relay', 'Missed', `${value}.`, `Goal: ${goal}. ${advice}`)
}

function causePanel(): Panel {
  const tables = [
    ['failedRoutes', new Table('Failed routes', ['Failed routes', 'Count'])],
    ['failedClasses', new Table('Failed object classes', ['Failed object classes', 'Count'])],
    ['refusals', new Table('Refusals', ['Refusals, whole edge', 'Count'])],
    ['clientErrors', new Table('Client errors', ['Client errors', 'Count'])],
  ] as const
  const show: Show = (metrics) => {
    for (const [kind, table] of tables) {
      const shown = metrics[kind].slice(0, CAUSES_SHOWN)
      const others = metrics[kind].slice(CAUSES_SHOWN).reduce((sum, cause) => sum + cause.count, 0)
      if (others > 0) shown.push({ name: 'Others', count: others })
      table.show(shown.map((cause) => [cause.name, count(cause.count)]))
    }
  }
  return {
    element: section(
      'causes',
      'Causes',
      make('div', { class: 'causes' }, ...tables.map(([, { element }]) => element)),
    ),
    show,
  }
}

const inPercent = (fraction: number | null) => (fraction === null ? null : 100 * fraction)
const percentage = (value: number) => `${count(Math.round(value * 100) / 100)} %`

const inMs = (value: number) => `${rounded(value)} ms`

const CHARTS = [
  lineChart<Point>('Requests', rounded, ({ requests }) => requests),
  lineChart<Point>('Error rate', percentage, ({ errors }) => inPercent(errors), 'bad'),
  lineChart<Point>('Refusals', rounded, ({ refused }) => refused, 'bad'),
  lineChart<Point>('Clients in rooms', rounded, ({ clients }) => clients),
  lineChart<Point>('New sockets', rounded, ({ joins }) => joins),
  lineChart<Point>(
    'Downtime',
    percentage,
    ({ availability: up }) => inPercent(up === null ? null : 1 - up),
    'bad',
  ),
  lineChart<Point>('Edge latency (p95)', inMs, ({ edgeRttMs }) => edgeRttMs),
  lineChart<Point>('Link latency (p95)', inMs, ({ linkRttMs }) => linkRttMs),
  lineChart<Point>('Message loss', percentage, ({ loss }) => inPercent(loss), 'bad'),
]

function chartPanel(): Panel {
  const charts = new ChartPanel('operations-history', CHARTS, true)
  const show: Show = ({ points, stepMs }) => {
    const step = stepMs < HOUR_MS ? 'minute' : stepMs === HOUR_MS ? 'hour' : 'day (UTC)'
    const active = points.filter(({ requests, clients }) => requests + clients > 0)
    // The last point has only a part of its counts, so these charts are headed by their totals,
    // which the tables add up to.
    const total = (kind: 'requests' | 'refused' | 'joins') =>
      `${count(points.reduce((sum, point) => sum + point[kind], 0))} in total`
    charts.show(points, active, `One point per ${step}. The last point is incomplete.`, {
      Requests: total('requests'),
      Refusals: total('refused'),
      'New sockets': total('joins'),
      'Clients in rooms': `${count(points.at(-1)?.clients ?? 0)} now`,
    })
  }
  return { element: charts.element, show }
}

function regionPanel(): Panel {
  const columns = [
    'Region',
    'Requests',
    'Error rate',
    'Edge latency (p95)',
    'Availability',
    'Message loss',
  ]
  const table = new Table('Metrics by region', columns)
  const show: Show = ({ regions }) =>
    table.show(
      regions.map(({ region, requests, errors, edgeRttMs, availability, loss }) => [
        region === 'unknown' ? regionName(region) : `${regionName(region)} (${region})`,
        count(requests),
        percent(errors),
        latency(edgeRttMs),
        percent(availability),
        percent(loss),
      ]),
    )
  return { element: section('regions', 'Regions', table.element), show }
}

function linkPanel(): Panel {
  const between = new Table('Links between regions', ['Between', 'Latency (p95)', 'Samples'])
  const byPath = new Table('Links by path', ['Path', 'Share', 'Mean duration'])
  const show: Show = ({ pairs, paths }) => {
    between.show(
      pairs.map(({ regions, rttMs, samples }) => [
        [...new Set(regions)].map(regionName).join(' and '),
        latency(rttMs),
        count(samples),
      ]),
    )
    byPath.show(
      paths.map(({ path, share, meanSeconds }) => [
        path,
        percent(share),
        meanSeconds === null ? UNKNOWN : duration(meanSeconds * 1_000),
      ]),
    )
  }
  return {
    element: section(
      'links',
      'Links',
      make('div', { class: 'causes' }, between.element, byPath.element),
    ),
    show,
  }
}
