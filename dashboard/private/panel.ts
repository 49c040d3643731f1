// Shows how many hops and users a network's private routes have. To protect users, the panel must show nothing
// more.

import { make, setText } from '../dom.ts'
import { numberOr } from '../edge/json.ts'
import { requestJson } from '../edge/request.ts'
import { count } from '../format.ts'

function counted(value: unknown, noun: string): string {
  return `${count(numberOr(value, 0))} ${noun}${value === 1 ? '' : 's'}`
}

export class PrivatePanel {
  readonly #status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly element = make(
    'section',
    { class: 'panel wide-panel', id: 'private-panel', 'aria-labelledby': 'private-title' },
    make('h2', { id: 'private-title' }, 'Private routes'),
    this.#status,
  )

  async refresh(network: string, signal: AbortSignal): Promise<void> {
    if (this.element.hidden) return
    const read = ({ hops, users }: Record<string, unknown>) =>
      `${counted(hops, 'hop')} and ${counted(users, 'user')}.`
    const answer = await requestJson(`network/private?network=${encodeURIComponent(network)}`, read, {
      signal,
    })
    if (signal.aborted) return
    // Most edges do not enable private routes. In that case, hide the panel and stop polling.
    this.element.hidden = 'failure' in answer && answer.failure.code === 'disabled'
    setText(
      this.#status,
      'failure' in answer ? `Could not load private routes: ${answer.failure.words}` : answer.value,
    )
  }
}
