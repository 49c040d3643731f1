// The Administration page, which has the token form, a network's blacklist, and the audit log.

import { find, make, setText } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import { type Failure, requestJson } from '../edge/request.ts'
import { readAudit, readBlacklist } from '../edge/responses.ts'
import { NetworkForm, networkIn } from '../network-form.ts'
import type { Page } from '../router.ts'
import { AuditPanel } from './audit-panel.ts'
import { BlacklistPanel } from './blacklist-panel.ts'
import { TokenForm } from './token-form.ts'

export function open(place: HTMLElement): Page {
  return new AdminPage(place)
}

class AdminPage implements Page {
  readonly #networks = new NetworkForm('admin')
  readonly #token = new TokenForm()
  readonly #panels = make('div', { class: 'admin-panels' })
  readonly #why = make('p', { class: 'empty', id: 'admin-why' })
  readonly #audit = new AuditPanel()
  readonly #blacklist: BlacklistPanel
  #network: string | undefined
  #loading = new AbortController()

  constructor(place: HTMLElement) {
    this.#blacklist = new BlacklistPanel({
      changed: () => void this.#load(),
      refused: (failure) => this.#token.refuse(failure.words),
    })
    const again = make('button', { type: 'button', id: 'admin-again' }, 'Refresh')
    again.addEventListener('click', () => void this.#load())
    this.#panels.append(this.#blacklist.element, this.#audit.element, make('p', {}, again))
    place.append(
      make('div', { class: 'page-head' }, make('h2', {}, 'Administration'), this.#networks.element),
      this.#token.element,
      this.#why,
      this.#panels,
    )
    adminToken.listen(() => {
      this.#token.refresh()
      void this.#load()
    })
  }

  show(rest: string): void {
    this.#network = networkIn(rest)
    if (this.#network === undefined) this.#networks.refuse()
    else this.#networks.show(this.#network)
    void this.#load()
  }

  hide(): void {
    this.#loading.abort()
  }

  async #load(): Promise<void> {
    this.#loading.abort()
    const asked = new AbortController()
    this.#loading = asked
    const network = this.#network
    const may = network !== undefined && adminToken.value !== undefined
    this.#panels.hidden = !may
    setText(this.#why, may ? '' : 'Enter the token to see and change the blacklist.')
    this.#why.hidden = may
    if (network === undefined || !may) return
    const query = `?network=${encodeURIComponent(network)}`
    const [list, audit] = await Promise.all([
      requestJson(`network/blacklist${query}`, readBlacklist, asked),
      requestJson('network/audit', readAudit, asked),
    ])
    if (asked.signal.aborted) return
    const failure: Failure | undefined = 'failure' in list ? list.failure : undefined
    if (failure?.code.startsWith('admin-')) return this.#token.refuse(failure.words)
    if ('failure' in list) this.#blacklist.failed(list.failure)
    else this.#blacklist.show(network, list.value)
    if ('failure' in audit) this.#audit.failed(audit.failure)
    else this.#audit.show(audit.value)
    find(document, '#page-admin', HTMLElement).dataset.asked = network
  }
}
