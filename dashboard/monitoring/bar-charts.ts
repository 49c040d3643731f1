// Bar charts of the messages queued in mailboxes, and of the most frequent refusals.

import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { make, panel, setChildren, setText } from '../dom.ts'
import type { Result } from '../edge/request.ts'
import { bytes, count, duration } from '../format.ts'
import type { QueueStats } from './responses.ts'

/** Draws bars that are scaled to the largest value. `key` selects a bar's colour. */
function showBars(list: HTMLElement, bars: readonly { key: string; name: string; value: number }[]): void {
  const max = Math.max(1, ...bars.map(({ value }) => value))
  const rows = bars.map(({ key, name, value }) => {
    const fill = make('span', { class: 'fill', 'data-key': key })
    fill.style.width = `${(100 * value) / max}%`
    const track = make('span', { class: 'track', 'aria-hidden': 'true' }, fill)
    return make(
      'li',
      {},
      make('span', { class: 'bar-name' }, name),
      make('span', { class: 'bar-value' }, count(value)),
      track,
    )
  })
  setChildren(list, rows)
}

const PRIORITY_NAMES = { critical: 'Critical', high: 'High', normal: 'Normal', low: 'Low' } as const

export class QueuePanel {
  readonly #bars = make('ul', { class: 'bars' })
  readonly #note = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly element = panel({ id: 'queues', title: 'Queued messages' }, this.#note, this.#bars)

  show(result: Result<QueueStats>): void {
    if ('failure' in result) return setText(this.#note, result.failure.message)
    const { mailboxes, priorities, total } = result.value
    const where = `in ${count(mailboxes)} ${mailboxes === 1 ? 'mailbox' : 'mailboxes'}`
    const oldest = total.oldestAgeMs === null ? '' : ` The oldest has waited ${duration(total.oldestAgeMs)}.`
    setText(this.#note, `${count(total.depth)} ${where}, ${bytes(total.bytes)}.${oldest}`)
    showBars(
      this.#bars,
      PRIORITIES.map((key) => ({ key, name: PRIORITY_NAMES[key], value: priorities[key].depth })),
    )
  }
}

const REFUSALS: Readonly<Record<string, string>> = {
  'rate-limited': 'Too many requests',
  'too-large': 'Too large',
  'over-quota': 'Mailbox full',
  'bad-access': 'No permission to write to a mailbox',
  'bad-proof-of-work': 'Invalid proof of work',
  'stale-proof-of-work': 'Expired proof of work',
  'pass-missing': 'Missing pass',
  'pass-malformed': 'Malformed pass',
  'pass-expired': 'Expired pass',
  'pass-forged': 'Forged pass',
  'pass-foreign': 'Pass for another network or edge',
  blacklisted: 'Banned peer',
  blocked: 'Blocked by the mailbox owner',
  'room-full': 'Room full',
  busy: 'Edge overloaded',
  'bad-name': 'Invalid name',
  malformed: 'Malformed request',
  shed: 'Load shedding',
}

const REFUSALS_SHOWN_MAX = 8

export class RefusalsPanel {
  readonly #bars = make('ul', { class: 'bars' })
  readonly #note = make('p', { class: 'empty' }, 'Loading…')
  readonly element = panel({ id: 'refusals', title: 'Top refusals' }, this.#note, this.#bars)

  show(refusals: Readonly<Record<string, number>>, windowMs: number): void {
    const total = Object.values(refusals).reduce((sum, times) => sum + times, 0)
    setText(this.#note, `${total === 0 ? 'None' : count(total)} in the last ${duration(windowMs)}.`)
    const top = Object.entries(refusals).slice(0, REFUSALS_SHOWN_MAX)
    const nameOf = (code: string) => (code in REFUSALS ? `${REFUSALS[code]} (${code})` : code)
    showBars(
      this.#bars,
      top.map(([code, value]) => ({ key: 'refused', name: nameOf(code), value })),
    )
  }
}
