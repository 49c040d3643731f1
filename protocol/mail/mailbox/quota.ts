// Counts the used space of a mailbox, and checks if another envelope has room. Stored envelopes are
// never evicted, because their senders got a confirmation.

import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import {
  MAILBOX_LARGE_SHARE,
  MAILBOX_SHARES,
  MAILBOX_SMALL_BYTES_MAX,
  MAILBOX_SOURCE_SHARE,
  MAILBOX_STRANGERS_SHARE,
} from './limits.ts'
import type { EnvelopeHead } from './types.ts'

interface Amount {
  envelopes: number
  bytes: number
}

export type Measured = Pick<EnvelopeHead, 'priority' | 'sender' | 'source' | 'bytes'>

const nothing = (): Record<Priority, Amount> => ({
  critical: { envelopes: 0, bytes: 0 },
  high: { envelopes: 0, bytes: 0 },
  normal: { envelopes: 0, bytes: 0 },
  low: { envelopes: 0, bytes: 0 },
})

/** Envelopes of strangers count as `low`, whatever their priority. So a flood cannot fill the space for urgent messages. */
const countedAs = ({ priority, sender }: Measured): Priority => (sender === 'stranger' ? 'low' : priority)

type Group = number | 'large'

/** Returns the groups of a stranger's envelope. Each can fill only a part of the strangers' share. */
function groupsOf({ sender, source, bytes }: Measured): Group[] {
  if (sender !== 'stranger') return []
  const groups: Group[] = source === undefined ? [] : [source]
  return bytes > MAILBOX_SMALL_BYTES_MAX ? [...groups, 'large'] : groups
}

export class Usage {
  readonly total: Amount = { envelopes: 0, bytes: 0 }
  readonly strangers: Amount = { envelopes: 0, bytes: 0 }
  readonly of = nothing()
  readonly #counted = nothing()
  #groups = new Map<Group, Readonly<Amount>>()

  add(envelope: Measured): void {
    this.#change(envelope, 1)
  }

  remove(envelope: Measured): void {
    this.#change(envelope, -1)
  }

  copy(): Usage {
    const copy = new Usage()
    Object.assign(copy.total, this.total)
    Object.assign(copy.strangers, this.strangers)
    for (const priority of PRIORITIES) {
      Object.assign(copy.of[priority], this.of[priority])
      Object.assign(copy.#counted[priority], this.#counted[priority])
    }
    copy.#groups = new Map(this.#groups)
    return copy
  }

  /**
   * Returns true if all limits still hold with the envelope. It counts towards the share of its own priority and of each more urgent one.
   * An envelope of a stranger also counts towards the share of strangers.
   */
  hasRoomFor(envelope: Measured, most: Readonly<Amount>): boolean {
    const fits = (used: Readonly<Amount>, share: number) =>
      used.envelopes + 1 <= most.envelopes * share && used.bytes + envelope.bytes <= most.bytes * share
    if (envelope.sender === 'stranger' && !fits(this.strangers, MAILBOX_STRANGERS_SHARE)) return false
    for (const group of groupsOf(envelope)) {
      const used = this.#groups.get(group)
      const part = group === 'large' ? MAILBOX_LARGE_SHARE : MAILBOX_SOURCE_SHARE
      // The first envelope of a group fits even in the smallest mailbox.
      if (used !== undefined && !fits(used, MAILBOX_STRANGERS_SHARE * part)) return false
    }
    const fromHere = { ...this.total }
    for (const each of PRIORITIES) {
      if (!fits(fromHere, MAILBOX_SHARES[each])) return false
      if (each === countedAs(envelope)) break
      fromHere.envelopes -= this.#counted[each].envelopes
      fromHere.bytes -= this.#counted[each].bytes
    }
    return true
  }

  #change(envelope: Measured, by: 1 | -1): void {
    for (const group of groupsOf(envelope)) {
      const { envelopes = 0, bytes = 0 } = this.#groups.get(group) ?? {}
      if (envelopes + by === 0) this.#groups.delete(group)
      else this.#groups.set(group, { envelopes: envelopes + by, bytes: bytes + by * envelope.bytes })
    }
    const amounts = [this.total, this.of[envelope.priority], this.#counted[countedAs(envelope)]]
    if (envelope.sender === 'stranger') amounts.push(this.strangers)
    for (const amount of amounts) {
      amount.envelopes += by
      amount.bytes += by * envelope.bytes
    }
  }
}
