// The Administration page: the token form, a network's blacklist, and the audit log of the whole deployment.

import type { AuditEntry } from '../../protocol/core/edge/audit.ts'
import { button, make, panel, setText } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import { type Result, requestJson } from '../edge/request.ts'
import { count, dateTime, UNKNOWN } from '../format.ts'
import { NetworkForm, networkIn } from '../network-form.ts'
import type { Page } from '../router.ts'
import { Table } from '../table.ts'
import { sanitize } from '../untrusted-text.ts'
import { BlacklistPanel } from './blacklist/panel.ts'
import type { Listing } from './blacklist/requests.ts'
import { TokenForm } from './token-form.ts'

const AUDIT_ROWS_MAX = 100
const CELL_CHARS_MAX = 800

export function open(container: HTMLElement): Page {
  const networkForm = new NetworkForm('admin')
  const tokenForm = new TokenForm()
  const hint = make('p', { class: 'empty' }, 'Sign in to manage the blacklist and read the audit log.')
  const audit = auditPanel()
  const blacklist = new BlacklistPanel({
    changed: load,
    unauthorized: ({ message }) => tokenForm.reject(message),
  })
  const panels = make(
    'div',
    { class: 'admin-panels' },
    blacklist.element,
    audit.element,
    make('p', {}, button('Refresh', load)),
  )
  const head = make('div', { class: 'page-head' }, make('h2', {}, 'Administration'), networkForm.element)
  container.append(head, tokenForm.element, hint, panels)
  adminToken.onChange(load)
  let network: string | undefined
  let loading = new AbortController()

  async function load(): Promise<void> {
    loading.abort()
    loading = new AbortController()
    const { signal } = loading
    hint.hidden = adminToken.value !== undefined
    panels.hidden = network === undefined || !hint.hidden
    if (network === undefined || panels.hidden) return
    const [listings, log] = await Promise.all([
      requestJson<{ entries: Listing[] }>(`network/blacklist?network=${encodeURIComponent(network)}`, {
        signal,
      }),
      requestJson<{ entries: AuditEntry[] }>('network/audit', { signal }),
    ])
    if (signal.aborted) return
    if ('failure' in listings && listings.failure.code.startsWith('admin-'))
      return tokenForm.reject(listings.failure.message)
    blacklist.show(network, listings)
    audit.show(log)
  }

  return {
    show(rest) {
      network = networkIn(rest)
      if (network === undefined) networkForm.showInvalid()
      else networkForm.show(network)
      void load()
    },
    hide: () => loading.abort(),
  }
}

function auditPanel() {
  const status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  const table = new Table(
    'Audit entries',
    ['Time', 'Request', 'Status', 'IP address', 'Details'],
    'audit-rows',
  )
  const show = (result: Result<{ entries: AuditEntry[] }>) => {
    if ('failure' in result) return setText(status, `Could not load the audit log. ${result.failure.message}`)
    const { entries } = result.value
    const isCut = entries.length > AUDIT_ROWS_MAX
    setText(
      status,
      isCut ? `The newest ${AUDIT_ROWS_MAX} of ${count(entries.length)} entries.` : 'Newest first.',
    )
    table.show(entries.slice(0, AUDIT_ROWS_MAX).map(auditRow))
  }
  return { element: panel({ id: 'audit', title: 'Audit log' }, status, table.element), show }
}

function auditRow({ atMs, action, details, address, status }: AuditEntry) {
  const parameters = Object.entries(details).map(([name, value]) => `${name}: ${value}`)
  const cells = [action, `${status ?? ''}`, address ?? '', parameters.join(', ')]
  return [dateTime(atMs), ...cells.map((text) => make('bdi', {}, sanitize(text, CELL_CHARS_MAX) || UNKNOWN))]
}
