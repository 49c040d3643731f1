// Adds the selected peer to the blacklist, or removes it. Shown only with the admin token.

import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import { confirmButton } from '../confirm-button.ts'
import { announce, make, setText } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import { listPeer, termChoice, unlistPeer } from '../edge/blacklist.ts'
import type { Answer } from '../edge/request.ts'
import { shortId } from '../format.ts'

export class PeerListing {
  readonly element = make('div', { class: 'peer-listing' })
  readonly #problem = make('p', { class: 'problem', role: 'alert' })
  readonly #term = termChoice('details-term')
  readonly #changed: () => void
  #shown = ''

  /** Calls `changed` when the data about the peer must be loaded again. */
  constructor(changed: () => void) {
    this.#changed = changed
    this.element.hidden = true
  }

  hide(): void {
    this.#shown = ''
    this.element.hidden = true
  }

  show(network: string, id: string, isListed: boolean): void {
    if (adminToken.value === undefined || !isPeerId(id)) return this.hide()
    const shown = `${network}/${id}/${isListed}`
    if (shown === this.#shown) return
    this.#shown = shown
    setText(this.#problem, '')
    const parts = isListed ? this.#takeOff(network, id) : this.#putOn(network, id)
    this.element.replaceChildren(...parts, this.#problem)
    this.element.hidden = false
  }

  #putOn(network: string, id: string): HTMLElement[] {
    const terms = { reason: 'admin', term: this.#term }
    const act = () => void this.#act(listPeer(network, id, terms), `${shortId(id)} is on the blacklist now`)
    return [
      make('label', { for: this.#term.id }, 'For how long'),
      this.#term,
      confirmButton('Put on the blacklist', shortId(id), act),
    ]
  }

  #takeOff(network: string, id: string): HTMLElement[] {
    const act = () => void this.#act(unlistPeer(network, id), `${shortId(id)} is off the blacklist now`)
    return [confirmButton('Take off the blacklist', shortId(id), act)]
  }

  async #act(asked: Promise<Answer<unknown>>, done: string): Promise<void> {
    const shown = this.#shown
    const answer = await asked
    if ('value' in answer) announce(done)
    // Another peer was chosen meanwhile.
    if (shown !== this.#shown) return
    if ('failure' in answer) return setText(this.#problem, answer.failure.words)
    this.#changed()
  }
}
