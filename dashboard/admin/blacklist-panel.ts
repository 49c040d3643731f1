// The dashboard's blacklist panel, where an administrator can list, add and remove banned peers.

import { isPeerId } from '../../protocol/core/identity/peer-id.ts'
import { confirmButton } from '../confirm-button.ts'
import { announce, make, setText } from '../dom.ts'
import { listPeer, termChoice, unlistPeer } from '../edge/blacklist.ts'
import type { Failure } from '../edge/request.ts'
import type { BlacklistEntry } from '../edge/responses.ts'
import { count, dateTime, shortId } from '../format.ts'
import { columnHead, scrollRegion } from '../table.ts'
import { sanitize } from '../untrusted-text.ts'

const REASONS: Readonly<Record<string, string>> = {
  admin: 'Added by an administrator',
  flooding: 'Floods the edge',
  forged: 'Forges signatures',
  malformed: 'Sends malformed messages',
  unexpected: 'Sends unexpected messages',
  'too-large': 'Sends messages that are too large',
}

const CODE_CHARS_MAX = 40

/** Describes the reason for a ban. An edge of another version may send a reason that we do not know. */
function reasonWords(reason: string): string {
  return (Object.hasOwn(REASONS, reason) ? REASONS[reason] : undefined) ?? sanitize(reason, CODE_CHARS_MAX)
}

const untilWords = (untilMs: number | null) => (untilMs === null ? 'permanent' : dateTime(untilMs))

const NOTE_CHARS_MAX = 500

export interface BlacklistPanelListener {
  /** Called after the blacklist has changed, so that the page can reload it. */
  changed(): void
  refused(failure: Failure): void
}

export class BlacklistPanel {
  readonly element: HTMLElement
  readonly #listener: BlacklistPanelListener
  readonly #id = make('input', {
    id: 'blacklist-id',
    autocomplete: 'off',
    autocapitalize: 'none',
    maxlength: '200',
  })
  readonly #reason = make('select', { id: 'blacklist-reason' })
  readonly #term = termChoice('blacklist-term')
  readonly #note = make('input', {
    id: 'blacklist-note',
    autocomplete: 'off',
    maxlength: String(NOTE_CHARS_MAX),
  })
  readonly #problem = make('p', { class: 'problem', id: 'blacklist-problem', role: 'alert' })
  readonly #status = make('p', { class: 'empty', id: 'blacklist-said', role: 'status' }, 'Loading…')
  readonly #rows = make('tbody', { id: 'blacklist-rows' })
  #network = ''

  constructor(listener: BlacklistPanelListener) {
    this.#listener = listener
    this.#id.spellcheck = false
    this.#id.setAttribute('aria-describedby', 'blacklist-problem')
    this.#reason.append(...Object.entries(REASONS).map(([code, words]) => new Option(words, code)))
    const heads = ['Peer', 'Reason', 'By', 'Since', 'Until', 'Offences', 'Note', 'Actions']
    const table = make('table', {}, make('thead', {}, make('tr', {}, ...heads.map(columnHead))), this.#rows)
    this.element = make(
      'section',
      { class: 'panel', 'aria-labelledby': 'blacklist-title' },
      make('h2', { id: 'blacklist-title' }, 'Blacklist'),
      this.#form(),
      this.#problem,
      this.#status,
      scrollRegion('Peers on the blacklist', table),
    )
  }

  show(network: string, entries: readonly BlacklistEntry[]): void {
    this.#network = network
    setText(this.#status, summaryOf(entries.length))
    this.#rows.replaceChildren(...entries.map((entry) => this.#row(entry)))
  }

  failed({ words }: Failure): void {
    setText(this.#status, `The blacklist could not be loaded: ${words}`)
  }

  #form(): HTMLFormElement {
    const field = (label: string, input: HTMLElement) =>
      make('div', { class: 'field' }, make('label', { for: input.id }, label), input)
    const form = make(
      'form',
      { class: 'blacklist-form' },
      field('Peer ID', this.#id),
      field('Reason', this.#reason),
      field('Duration', this.#term),
      field('Note for other administrators', this.#note),
      make('button', { type: 'submit', class: 'primary' }, 'Add to blacklist'),
    )
    form.addEventListener('submit', (event) => {
      event.preventDefault()
      void this.#add()
    })
    return form
  }

  async #add(): Promise<void> {
    const id = this.#id.value.trim()
    if (!isPeerId(id)) {
      this.#id.setAttribute('aria-invalid', 'true')
      setText(this.#problem, 'This is not a peer id. To find one, select a peer on the Network page.')
      return this.#id.focus()
    }
    this.#id.removeAttribute('aria-invalid')
    const answer = await listPeer(this.#network, id, {
      reason: this.#reason.value,
      term: this.#term,
      note: this.#note.value.trim(),
    })
    if ('failure' in answer) return this.#refused(answer.failure)
    this.#id.value = ''
    this.#note.value = ''
    this.#done(`${shortId(id)} is on the blacklist now`)
  }

  async #remove(id: string): Promise<void> {
    const answer = await unlistPeer(this.#network, id)
    if ('failure' in answer) return this.#refused(answer.failure)
    this.#done(`${shortId(id)} is off the blacklist now`)
    // The focused row is about to be removed.
    this.#id.focus()
  }

  #done(text: string): void {
    setText(this.#problem, '')
    announce(text)
    this.#listener.changed()
  }

  #refused(failure: Failure): void {
    setText(this.#problem, failure.words)
    if (failure.code.startsWith('admin-')) this.#listener.refused(failure)
  }

  #row({ id, reason, source, sinceMs, untilMs, offences, note }: BlacklistEntry): HTMLTableRowElement {
    const cell = (text: string) => make('td', {}, make('bdi', {}, text))
    return make(
      'tr',
      {},
      make('th', { scope: 'row', title: id }, make('span', { class: 'id' }, shortId(id))),
      cell(reasonWords(reason)),
      cell(source === 'automatic' ? 'the edge' : 'an administrator'),
      cell(dateTime(sinceMs)),
      cell(untilWords(untilMs)),
      cell(count(offences)),
      cell(sanitize(note, NOTE_CHARS_MAX)),
      make(
        'td',
        {},
        confirmButton('Remove', shortId(id), () => void this.#remove(id)),
      ),
    )
  }
}

function summaryOf(many: number): string {
  if (many === 0) return 'The blacklist of this network is empty.'
  return many === 1 ? 'One peer is banned.' : `${count(many)} peers are banned.`
}
