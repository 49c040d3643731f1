// The audit log of the whole deployment, with the newest entry first.

import type { AuditEntry } from '../../protocol/core/edge/audit.ts'
import { make, setText } from '../dom.ts'
import type { Failure } from '../edge/request.ts'
import { count, dateTime } from '../format.ts'
import { columnHead, scrollRegion } from '../table.ts'
import { sanitize } from '../untrusted-text.ts'

const SHOWN_MAX = 100
const TEXT_CHARS_MAX = 800

export class AuditPanel {
  readonly element: HTMLElement
  readonly #status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly #rows = make('tbody', { id: 'audit-rows' })

  constructor() {
    const heads = ['Time', 'Request', 'Status', 'From', 'Details'].map(columnHead)
    this.element = make(
      'section',
      { class: 'panel', 'aria-labelledby': 'audit-title' },
      make('h2', { id: 'audit-title' }, 'Audit log'),
      this.#status,
      scrollRegion('Audit log', make('table', {}, make('thead', {}, make('tr', {}, ...heads)), this.#rows)),
    )
  }

  show(entries: readonly AuditEntry[]): void {
    const more =
      entries.length > SHOWN_MAX ? `, the newest ${count(SHOWN_MAX)} of ${count(entries.length)}` : ''
    setText(this.#status, entries.length === 0 ? 'No entries yet.' : `Newest first${more}.`)
    this.#rows.replaceChildren(...entries.slice(0, SHOWN_MAX).map(row))
  }

  failed({ words }: Failure): void {
    setText(this.#status, `The audit log could not be loaded: ${words}`)
  }
}

function row({ atMs, action, details, address, status }: AuditEntry): HTMLTableRowElement {
  const cell = (text: string) => make('td', {}, make('bdi', {}, sanitize(text, TEXT_CHARS_MAX) || '–'))
  const parameters = Object.entries(details).map(([name, value]) => `${name}: ${value}`)
  return make(
    'tr',
    {},
    make('th', { scope: 'row' }, dateTime(atMs)),
    ...[action, `${status ?? ''}`, address ?? '', parameters.join(', ')].map(cell),
  )
}
