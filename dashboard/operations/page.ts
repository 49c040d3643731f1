// The page "Operations": alerts, goals and metrics of the whole deployment, for an hour, a day, a month or a year.

import { make, setText } from '../dom.ts'
import { requestTrusted } from '../edge/request.ts'
import { clock } from '../format.ts'
import { addressOf, type Page } from '../router.ts'
import { panels } from './panels.ts'
import type { Metrics } from './values.ts'

const RANGES = ['hour', 'day', 'month', 'year']
/** Each point of the charts is at least a minute, and each request wakes the metrics service. */
const REFRESH_MS = 60_000

export function open(place: HTMLElement): Page {
  const links = RANGES.map((range) =>
    make('a', { class: 'button', href: addressOf('operations', range) }, `Last ${range}`),
  )
  const state = make('p', { class: 'empty', id: 'operations-state' })
  const problem = make('p', { class: 'problem', id: 'operations-problem', role: 'alert' })
  const all = panels()
  const content = make('div', { class: 'page', hidden: '' }, ...all.map(({ element }) => element))
  const ranges = make('div', { class: 'ranges', role: 'group', 'aria-label': 'Time range' }, ...links)
  place.append(
    make('div', { class: 'page-head' }, make('h2', {}, 'Operations'), state, ranges),
    problem,
    content,
  )
  let asking = new AbortController()

  async function load(range: string, signal: AbortSignal): Promise<void> {
    const answer = await requestTrusted<Metrics>(`network/metrics?range=${range}`, signal)
    if (signal.aborted) return
    const isLocked = 'failure' in answer && answer.failure.code.startsWith('admin-')
    setText(problem, 'failure' in answer ? answer.failure.words : '')
    if (isLocked) problem.append(' ', make('a', { href: '#admin' }, 'Go to Administration'))
    if ('value' in answer) {
      content.hidden = false
      for (const { show } of all) show(answer.value)
      setText(state, `The last ${range}, as of ${clock(new Date())}`)
    } else if (isLocked || content.hidden || state.dataset.range !== range) {
      content.hidden = true
      setText(state, '')
    }
    state.dataset.range = range
    const reload = () => {
      if (document.hidden) document.addEventListener('visibilitychange', reload, { once: true, signal })
      else if (!signal.aborted) void load(range, signal)
    }
    if (!isLocked) setTimeout(reload, REFRESH_MS)
  }

  return {
    show(rest) {
      const range = RANGES.includes(rest) ? rest : 'hour'
      for (const [at, link] of links.entries()) {
        link.classList.toggle('primary', RANGES[at] === range)
        link.setAttribute('aria-current', `${RANGES[at] === range}`)
      }
      setText(state, 'Loading…')
      asking.abort()
      asking = new AbortController()
      void load(range, asking.signal)
    },
    hide: () => asking.abort(),
  }
}
