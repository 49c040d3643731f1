// Shows how many hops and users a network's private routes have. Showing anything more could weaken
// the users' anonymity.

import { make, panel, setText } from '../dom.ts'
import { requestJson } from '../edge/request.ts'
import { plural } from '../format.ts'

export class PrivatePanel {
  readonly #status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly element = panel(
    { id: 'private-panel', title: 'Private routes', class: 'wide-panel' },
    this.#status,
  )

  async refresh(network: string, signal: AbortSignal): Promise<void> {
    if (this.element.hidden) return

    const result = await requestJson<{ hops: number; users: number }>('network/private', {
      network,
      signal,
    })
    if (signal.aborted) return
    // Most edges do not enable private routes. In that case, hide the panel and stop polling.
    this.element.hidden = 'failure' in result && result.failure.code === 'disabled'
    if ('failure' in result) return setText(this.#status, result.failure.message)
    setText(
      this.#status,
      `${plural(result.value.hops, 'hop')} and ${plural(result.value.users, 'user')}.`,
    )
  }
}
