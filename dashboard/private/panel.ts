// How many hops and users the private routes of a network have. The panel must show nothing else.

import { make, setText } from '../dom.ts'
import { numberOr } from '../edge/json.ts'
import { requestJson } from '../edge/request.ts'
import { count } from '../format.ts'

function counted(value: unknown, noun: string): string {
  return `${count(numberOr(value, 0))} ${noun}${value === 1 ? '' : 's'}`
}

export class PrivatePanel {
  readonly #said = make('p', { class: 'empty', role: 'status' }, 'Asking…')
  readonly element = make(
    'section',
    { class: 'panel wide-panel', id: 'private-panel', 'aria-labelledby': 'private-title' },
    make('h2', { id: 'private-title' }, 'Private routes'),
    this.#said,
  )

  async refresh(network: string, signal: AbortSignal): Promise<void> {
    if (this.element.hidden) return
    const read = ({ hops, users }: Record<string, unknown>) =>
      `${counted(hops, 'hop')} and ${counted(users, 'user')}.`
    const answer = await requestJson(`network/private?network=${encodeURIComponent(network)}`, read, {
      signal,
    })
    if (signal.aborted) return
    // Most edges do not enable private routes. That is no problem to show, and no reason to ask again.
    this.element.hidden = 'failure' in answer && answer.failure.code === 'disabled'
    setText(this.#said, 'failure' in answer ? `This cannot be shown: ${answer.failure.words}` : answer.value)
  }
}
