// The Operations page: alerts, goals and metrics for the whole deployment, over an hour, a day, a
// month or a year.

import { make, setText } from '../dom.ts'
import { requestJson } from '../edge/request.ts'
import { clock } from '../format.ts'
import type { DeploymentView } from '../monitoring/responses.ts'
import { addressOf, type Page } from '../router.ts'
import { panels } from './panels.ts'

const RANGES = ['hour', 'day', 'month', 'year']
/**
 * Refreshing more often is pointless, because each point covers at least a minute and each request
 * wakes the metrics service.
 */
const REFRESH_MS = 60_000

export function open(container: HTMLElement): Page {
  const links = RANGES.map((range) =>
    make('a', { class: 'button', href: addressOf('operations', range) }, `Last ${range}`),
  )
  const state = make('p', { class: 'empty', id: 'operations-state' })
  const problem = make('p', { class: 'problem', id: 'operations-problem', role: 'alert' })
  const all = panels()
  const content = make('div', { class: 'page', hidden: '' }, ...all.map(({ element }) => element))
  const ranges = make(
    'div',
    { class: 'ranges', role: 'group', 'aria-label': 'Time range' },
    ...links,
  )
  container.append(
    make('div', { class: 'page-head' }, make('h2', {}, 'Operations'), state, ranges),
    problem,
    content,
  )
  let loading = new AbortController()

  async function load(range: string, signal: AbortSignal): Promise<void> {
    const result = await requestJson<DeploymentView>(`network/metrics?range=${range}`, { signal })
    if (signal.aborted) return
    const isLocked = 'failure' in result && result.failure.code.startsWith('admin-')
    setText(problem, 'failure' in result ? result.failure.message : '')
    if (isLocked) problem.append(' ', make('a', { href: '#admin' }, 'Go to Administration'))
    if ('value' in result) {
      content.hidden = false
      for (const { show } of all) show(result.value)
      setText(state, `The last ${range}, as of ${clock(Date.now())}`)
    } else if (isLocked || content.hidden || state.dataset.range !== range) {
      content.hidden = true
      setText(state, '')
    }
    state.dataset.range = range
    const reload = () => {
      if (document.hidden)
        document.addEventListener('visibilitychange', reload, { once: true, signal })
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
      loading.abort()
      loading = new AbortController()
      void load(range, loading.signal)
    },
    hide: () => loading.abort(),
  }
}
