// Holds the parts of received messages that cannot be delivered yet. A large message arrives in
// several parts, and each waits here for the others, and for any earlier message that is missing.

import { concat } from '../../core/base/bytes.ts'
import { MIB } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { lastNumber } from '../acknowledgement.ts'
import type { MessageHeader, Predecessor } from '../envelope-content.ts'
import { oldestOfHeaviestSender } from './capacity.ts'
import type { HeldPart, InboxMessage, InboxSequence } from './types.ts'
import { type MessagePosition, partKey, partKeyAt } from './types.ts'

/** Beyond either limit, the sender with the most loses its oldest, and is asked to repeat it. */
export const HELD_PARTS_MAX = 1_000
const HELD_BYTES_MAX = 16 * MIB

export type AssembledMessage = Pick<InboxMessage, 'data' | 'storedAtMs'>

export class HeldParts {
  readonly #parts: Map<string, HeldPart>

  constructor(stored: readonly HeldPart[]) {
    this.#parts = new Map(stored.map((held) => [partKey(held), held]))
  }

  get isOverLimit(): boolean {
    return shareOfLimit([...this.#parts.values()]) > 1
  }

  add(held: HeldPart): void {
    this.#parts.set(partKey(held), held)
  }

  delete(held: HeldPart): void {
    this.#parts.delete(partKey(held))
  }

  find(from: PeerId, message: MessagePosition, index: number): HeldPart | undefined {
    return this.#parts.get(partKeyAt(from, message, index))
  }

  /** Returns all parts, in the order of their messages' numbers. */
  inOrder(): HeldPart[] {
    const parts = [...this.#parts.values()]
    return parts.sort((one, other) => one.part.header.number - other.part.header.number)
  }

  chooseEviction(): HeldPart {
    return oldestOfHeaviestSender(this.#parts.values(), shareOfLimit)
  }

  /** Joins a part with the others of its message. Returns undefined while any is missing. */
  assemble({ from, part }: HeldPart): AssembledMessage | undefined {
    const pieces = Array.from({ length: part.count }, (_, index) =>
      this.find(from, part.header, index),
    )
    if (!pieces.every((piece) => piece !== undefined)) {
      return undefined
    }

    return {
      data: concat(pieces.map((piece) => piece.part.bytes)),
      storedAtMs: Math.max(...pieces.map(({ storedAtMs }) => storedAtMs)),
    }
  }
}

/** Returns the earlier messages that this one must wait for, until they arrive or expire. */
export function missingPredecessors(header: MessageHeader, sequence: InboxSequence): Predecessor[] {
  const lastReceived = lastNumber(sequence.ranges)
  return header.predecessors.filter(({ number }) => number > lastReceived)
}

/** Returns the fraction of the available space that these parts take, by number or by size. */
function shareOfLimit(parts: readonly HeldPart[]): number {
  const bytes = parts.reduce((sum, { part }) => sum + part.bytes.length, 0)
  return Math.max(parts.length / HELD_PARTS_MAX, bytes / HELD_BYTES_MAX)
}
