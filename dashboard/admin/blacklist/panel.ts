// The blacklist panel, where an administrator can list, add and remove banned peers.

import type { Listing } from '../../../protocol/admin/blacklist/machine.ts'
import { isPeerId } from '../../../protocol/core/identity/peer-id.ts'
import { announce, confirmButton, make, onSubmit, panel, setText, VERBATIM } from '../../dom.ts'
import type { Failure, Result } from '../../edge/request.ts'
import { count, dateTime, plural, shortId } from '../../format.ts'
import { Table } from '../../table.ts'
import { sanitize } from '../../untrusted-text.ts'
import { banPeer, durationSelect, unbanPeer } from './requests.ts'

const REASONS: Readonly<Record<Listing['reason'], string>> = {
  admin: 'Added by an administrator',
  flooding: 'Flooding',
  forged: 'Forged signatures',
  malformed: 'Malformed messages',
  unexpected: 'Unexpected messages',
  'too-large': 'Oversized messages',
  'over-quota': 'Exceeded a storage quota',
}
const COLUMNS = ['Peer', 'Reason', 'Source', 'Since', 'Until', 'Offences', 'Note', 'Actions']
const NOTE_CHARS_MAX = 500

interface Listener {
  /** Called after the blacklist has changed, so that the page can reload it. */
  changed(): void
  /** Called when the edge has rejected the admin token. */
  unauthorized(failure: Failure): void
}

export class BlacklistPanel {
  readonly element: HTMLElement
  readonly #listener: Listener
  readonly #id = make('input', {
    id: 'blacklist-id',
    ...VERBATIM,
    maxlength: '200',
    'aria-describedby': 'blacklist-problem',
  })
  readonly #reason = make('select', { id: 'blacklist-reason' })
  readonly #duration = durationSelect('blacklist-duration')
  readonly #note = make('input', {
    id: 'blacklist-note',
    autocomplete: 'off',
    maxlength: `${NOTE_CHARS_MAX}`,
  })
  readonly #problem = make('p', { class: 'problem', id: 'blacklist-problem', role: 'alert' })
  readonly #status = make(
    'p',
    { class: 'empty', id: 'blacklist-status', role: 'status' },
    'Loading…',
  )
  readonly #table = new Table('Banned peers', COLUMNS, 'blacklist-rows')
  #network = ''

  constructor(listener: Listener) {
    this.#listener = listener
    this.#reason.append(...Object.entries(REASONS).map(([code, label]) => new Option(label, code)))
    const field = (label: string, input: HTMLElement) =>
      make('div', { class: 'field' }, make('label', { for: input.id }, label), input)
    const form = make(
      'form',
      { class: 'blacklist-form' },
      field('Peer ID', this.#id),
      field('Reason', this.#reason),
      field('Duration', this.#duration),
      field('Note for other administrators', this.#note),
      make('button', { type: 'submit', class: 'primary' }, 'Add to blacklist'),
    )
    onSubmit(form, () => void this.#add())
    this.element = panel(
      { id: 'blacklist', title: 'Blacklist' },
      form,
      this.#problem,
      this.#status,
      this.#table.element,
    )
  }

  show(network: string, result: Result<{ readonly entries: readonly Listing[] }>): void {
    this.#network = network
    this.#table.element.hidden = 'failure' in result || result.value.entries.length === 0
    if ('failure' in result)
      return setText(this.#status, `Could not load the blacklist. ${result.failure.message}`)
    const { entries } = result.value
    setText(
      this.#status,
      entries.length === 0 ? 'No peers are banned.' : `${plural(entries.length, 'peer')} banned.`,
    )
    this.#table.show(entries.map((entry) => this.#row(entry)))
  }

  async #add(): Promise<void> {
    const id = this.#id.value.trim()
    this.#id.setAttribute('aria-invalid', `${!isPeerId(id)}`)
    if (!isPeerId(id)) {
      setText(
        this.#problem,
        'This is not a valid peer ID. To find one, select a peer on the Network page.',
      )
      return this.#id.focus()
    }
    const result = await banPeer(
      this.#network,
      id,
      Number(this.#duration.value),
      this.#reason.value,
      this.#note.value.trim(),
    )
    if (!this.#succeeded(result, `Added ${shortId(id)} to the blacklist`)) return
    this.#id.value = ''
    this.#note.value = ''
  }

  async #remove(id: string): Promise<void> {
    const result = await unbanPeer(this.#network, id)
    // Move the focus, because the row that has it is about to disappear.
    if (this.#succeeded(result, `Removed ${shortId(id)} from the blacklist`)) this.#id.focus()
  }

  #succeeded(result: Result<unknown>, announcement: string): boolean {
    setText(this.#problem, 'failure' in result ? result.failure.message : '')
    if ('value' in result) {
      announce(announcement)
      this.#listener.changed()
    } else if (result.failure.code.startsWith('admin-')) this.#listener.unauthorized(result.failure)
    return 'value' in result
  }

  #row({ id, reason, source, sinceMs, untilMs, offences, note = '' }: Listing) {
    return [
      make('span', { class: 'id', title: id }, shortId(id)),
      REASONS[reason],
      source === 'automatic' ? 'Automatic' : 'Administrator',
      dateTime(sinceMs),
      untilMs === null ? 'Permanent' : dateTime(untilMs),
      count(Object.values(offences).reduce((sum, times) => sum + times, 0)),
      make('bdi', {}, sanitize(note, NOTE_CHARS_MAX)),
      confirmButton('Remove', shortId(id), () => void this.#remove(id)),
    ]
  }
}
