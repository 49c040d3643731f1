// Bar charts of waiting mail by priority, and of the most frequent refusals.

import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { make, setText } from '../dom.ts'
import type { Failure } from '../edge/request.ts'
import { bytes, count, duration } from '../format.ts'
import type { QueueStats } from './responses.ts'

export interface Bar {
  readonly key: string
  readonly name: string
  readonly value: number
}

/** The longest bar fills the width. */
class Bars {
  readonly element = make('ul', { class: 'bars' })

  show(bars: readonly Bar[]): void {
    const most = Math.max(1, ...bars.map(({ value }) => value))
    for (const [at, { key, name, value }] of bars.entries()) {
      const row = this.element.children[at] ?? this.element.appendChild(newRow())
      const [label, number, track] = row.children
      if (label !== undefined) setText(label, name)
      if (number !== undefined) setText(number, count(value))
      const fill = track?.firstElementChild
      if (fill instanceof HTMLElement) {
        fill.dataset.key = key
        fill.style.width = `${(100 * value) / most}%`
      }
    }
    while (this.element.childElementCount > bars.length) this.element.lastElementChild?.remove()
  }
}

function newRow(): HTMLElement {
  const track = make('span', { class: 'track', 'aria-hidden': 'true' }, make('span', { class: 'fill' }))
  return make('li', {}, make('span', { class: 'bar-name' }), make('span', { class: 'bar-value' }), track)
}

const PRIORITY_NAMES = { critical: 'Critical', high: 'High', normal: 'Normal', low: 'Low' } as const

export class QueuePanel {
  readonly element: HTMLElement
  readonly #bars = new Bars()
  readonly #note = make('p', { class: 'empty', role: 'status' }, 'Loading…')

  constructor() {
    this.element = make(
      'section',
      { class: 'panel', 'aria-labelledby': 'queues-title' },
      make('h2', { id: 'queues-title' }, 'Waiting messages'),
      this.#note,
      this.#bars.element,
    )
  }

  show({ mailboxes, priorities, total: { depth: total, bytes: size, oldestAgeMs } }: QueueStats): void {
    const boxes = `${count(mailboxes)} ${mailboxes === 1 ? 'mailbox' : 'mailboxes'}`
    const oldest = oldestAgeMs === null ? '' : `, the oldest for ${duration(oldestAgeMs)}`
    const text =
      total === 0 ? `No messages wait in ${boxes}.` : `${count(total)} in ${boxes}, ${bytes(size)}${oldest}.`
    setText(this.#note, text)
    this.#bars.show(
      PRIORITIES.map((key) => ({ key, name: PRIORITY_NAMES[key], value: priorities[key].depth })),
    )
  }

  failed({ words }: Failure): void {
    setText(this.#note, `The waiting messages cannot be shown: ${words}`)
  }
}

const REFUSALS: Readonly<Record<string, string>> = {
  'rate-limited': 'Too many requests',
  'too-large': 'Larger than allowed',
  'over-quota': 'A mailbox was full',
  'bad-access': 'No permission to write to a mailbox',
  'bad-proof-of-work': 'Wrong proof of work',
  'stale-proof-of-work': 'Expired proof of work',
  'pass-missing': 'Without a pass',
  'pass-malformed': 'Malformed pass',
  'pass-expired': 'Expired pass',
  'pass-forged': 'Forged pass',
  'pass-foreign': 'Pass for another network or edge',
  blacklisted: 'On the blacklist',
  blocked: 'Blocked by the owner of a mailbox',
  'room-full': 'The room was full',
  busy: 'The edge was overloaded',
  'bad-name': 'Invalid name',
  malformed: 'Malformed request',
  shed: 'Postponed because of overload',
}

const REFUSALS_SHOWN_MAX = 8
const CODE_CHARS_MAX = 40

export class RefusalsPanel {
  readonly element: HTMLElement
  readonly #bars = new Bars()
  readonly #note = make('p', { class: 'empty' }, 'Loading…')

  constructor() {
    this.element = make(
      'section',
      { class: 'panel', 'aria-labelledby': 'refusals-title' },
      make('h2', { id: 'refusals-title' }, 'Most frequent refusals'),
      this.#note,
      this.#bars.element,
    )
  }

  show(refusals: readonly (readonly [code: string, count: number])[], windowMs: number): void {
    const total = refusals.reduce((sum, [, many]) => sum + many, 0)
    const within = `in the last ${duration(windowMs)}`
    setText(this.#note, total === 0 ? `Nothing was refused ${within}.` : `${count(total)} ${within}.`)
    this.#bars.show(
      refusals.slice(0, REFUSALS_SHOWN_MAX).map(([code, value]) => ({
        key: 'refused',
        name: Object.hasOwn(REFUSALS, code) ? `${REFUSALS[code]} (${code})` : code.slice(0, CODE_CHARS_MAX),
        value,
      })),
    )
  }
}
