// The panels of the page "Operations", in the order of a search for a fault: alerts, goals, causes, times and places.

import { Chart, type ChartSpec } from '../chart.ts'
import { make } from '../dom.ts'
import { count, dateTime, duration } from '../format.ts'
import { regionName } from '../regions.ts'
import { columnHead, scrollRegion } from '../table.ts'
import {
  type Alert,
  type Causes,
  delay,
  type Goal,
  type Metrics,
  type Point,
  percent,
  UNKNOWN,
} from './values.ts'

const ENDED_ALERTS_SHOWN = 5
const CAUSES_SHOWN = 6

type Show = (metrics: Metrics) => void

export interface Panel {
  readonly element: HTMLElement
  readonly show: Show
}

export function panels(): Panel[] {
  return [alertPanel(), goalPanel(), causePanel(), chartPanel(), regionPanel(), linkPanel()]
}

function section(id: string, title: string, ...content: HTMLElement[]): HTMLElement {
  const attributes = { class: 'panel', id: `operations-${id}`, 'aria-labelledby': `operations-${id}-title` }
  return make('section', attributes, make('h2', { id: `operations-${id}-title` }, title), ...content)
}

/** Only its rows are replaced, so that it keeps the focus and its place while it scrolls. */
function table(label: string, head: readonly string[]) {
  const body = make('tbody')
  const row = ([first = '', ...others]: readonly string[]) =>
    make('tr', {}, make('th', { scope: 'row' }, first), ...others.map((cell) => make('td', {}, cell)))
  const none = () => make('tr', {}, make('td', { colspan: `${head.length}`, class: 'empty' }, 'None'))
  return {
    element: scrollRegion(
      label,
      make('table', {}, make('thead', {}, make('tr', {}, ...head.map(columnHead))), body),
    ),
    fill: (rows: readonly (readonly string[])[]) =>
      body.replaceChildren(...(rows.length === 0 ? [none()] : rows.map(row))),
  }
}

/** Text between backticks is code. */
const withCode = (text: string) =>
  text.split('`').map((part, at) => (at % 2 === 0 ? part : make('code', {}, part)))

function item(title: string, tone: string, state: string, ...lines: readonly string[]): HTMLElement {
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
      active.length === 0 && 'No alert is active.',
      !hasWebhook && 'To get alerts in your chat, set the secret ALERT_URL.',
    ]
    note.textContent = sentences.filter(Boolean).join(' ')
  }
  return { element: section('alerts', 'Alerts', note, list), show }
}

function alertItem({ name, text, sinceMs, endedAtMs, isSent }: Alert, hasWebhook: boolean): HTMLElement {
  const time =
    endedAtMs === null
      ? `Since ${dateTime(sinceMs)}.`
      : `From ${dateTime(sinceMs)}, for ${duration(endedAtMs - sinceMs)}.`
  const unsent = hasWebhook && !isSent ? ' The webhook has not accepted it.' : ''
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
    return item(name, 'quiet', 'No data', 'Not measured in this time.', `Goal: ${goal}.`)
  if (state === 'met') return item(name, 'good', 'Met', `${value}.`, `Goal: ${goal}.`)
  return item(name, isAlarming ? 'bad' : 'relay', 'Missed', `${value}.`, `Goal: ${goal}. ${advice}`)
}

function causePanel(): Panel {
  const causes = (title: string, of: (metrics: Metrics) => Causes) => {
    const { element, fill } = table(title, [title, 'Count'])
    const show: Show = (metrics) =>
      fill(
        of(metrics)
          .slice(0, CAUSES_SHOWN)
          .map((cause) => [cause.name, count(cause.count)]),
      )
    return { element, show }
  }
  const tables = [
    causes('Routes that failed', ({ failedRoutes }) => failedRoutes),
    causes('Object classes that failed', ({ failedClasses }) => failedClasses),
    causes('Refusals', ({ refusals }) => refusals),
    causes('Errors of clients', ({ clientErrors }) => clientErrors),
  ]
  const grid = make('div', { class: 'causes' }, ...tables.map(({ element }) => element))
  return {
    element: section('causes', 'Causes', grid),
    show: (metrics) => tables.map(({ show }) => show(metrics)),
  }
}

const rounded = (value: number) => count(Math.round(value * 10) / 10)
const inPercent = (share: number | null) => (share === null ? null : 100 * share)

function chart(
  title: string,
  words: (value: number) => string,
  value: (point: Point, seconds: number) => number | null,
  color: 'accent' | 'bad' = 'accent',
): ChartSpec<Point> {
  return { title, words, hasGaps: true, lines: [{ label: title, color, value }] }
}

function chartPanel(): Panel {
  const share = (value: number) => `${count(Math.round(value * 100) / 100)} %`
  const specs = [
    chart('Requests', rounded, ({ requests }) => requests),
    chart('Failed requests', share, ({ errors }) => inPercent(errors), 'bad'),
    chart('Refusals', rounded, ({ refused }) => refused, 'bad'),
    chart('Clients in rooms', rounded, ({ clients }) => clients),
    chart('New sockets', rounded, ({ joins }) => joins),
    chart(
      'Time without an edge',
      share,
      ({ availability }) => (availability === null ? null : 100 - 100 * availability),
      'bad',
    ),
    chart('Edge latency, p95', delay, ({ edgeRttMs }) => edgeRttMs),
    chart('Link latency, p95', delay, ({ linkRttMs }) => linkRttMs),
    chart('Undelivered messages', share, ({ loss }) => inPercent(loss), 'bad'),
  ]
  const charts = specs.map((spec) => new Chart(spec))
  const note = make('p', { class: 'empty' })
  const values = table('The charts as a table', ['Time', ...specs.map(({ title }) => title)])
  const show: Show = ({ points, stepMs }) => {
    note.textContent = `Each point is ${stepMs < 3_600_000 ? 'a minute' : stepMs === 3_600_000 ? 'an hour' : 'a day, in UTC'}. The last one is not complete yet.`
    for (const each of charts) each.show(points, [])
    const cells = (point: Point) =>
      specs.map(({ lines, words }) => {
        const value = lines[0]?.value(point, 1) ?? null
        return value === null ? UNKNOWN : words(value)
      })
    values.fill(
      points
        .filter(({ requests, clients }) => requests + clients > 0)
        .map((point) => [dateTime(point.atMs), ...cells(point)])
        .reverse(),
    )
  }
  const grid = make('div', { class: 'charts' }, ...charts.map(({ element }) => element))
  const details = make('details', {}, make('summary', {}, 'The same as a table'), values.element)
  return { element: section('time', 'Over time', note, grid, details), show }
}

function regionPanel(): Panel {
  const { element, fill } = table('Metrics by region', [
    'Region',
    'Requests',
    'Failed',
    'Edge latency, p95',
    'Availability',
    'Undelivered',
  ])
  const show: Show = ({ regions }) =>
    fill(
      regions.map(({ region, requests, errors, edgeRttMs, availability, loss }) => [
        region === 'unknown' ? regionName(region) : `${regionName(region)} (${region})`,
        count(requests),
        percent(errors),
        delay(edgeRttMs),
        percent(availability),
        percent(loss),
      ]),
    )
  return { element: section('regions', 'Regions', element), show }
}

function linkPanel(): Panel {
  const between = table('Links between regions', ['Between', 'Latency, p95', 'Samples'])
  const byPath = table('Links by path', ['Path', 'Share', 'Mean duration'])
  const show: Show = ({ pairs, paths }) => {
    between.fill(
      pairs.map(({ regions, rttMs, samples }) => [
        [...new Set(regions)].map(regionName).join(' and '),
        delay(rttMs),
        count(samples),
      ]),
    )
    byPath.fill(
      paths.map(({ path, share, meanSeconds }) => [
        path,
        percent(share),
        meanSeconds === null ? UNKNOWN : duration(meanSeconds * 1_000),
      ]),
    )
  }
  return {
    element: section('links', 'Links', make('div', { class: 'causes' }, between.element, byPath.element)),
    show,
  }
}
