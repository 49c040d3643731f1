// Tests that a receiving lane gets its whole window back, however a fragment leaves its buffer.

import { expect, it } from 'vitest'
import { LINK_OVERHEAD_BYTES, LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import { ReceivingLane } from '../../../protocol/core/link/receiver.ts'
import type { LinkDataFrame } from '../../../protocol/core/wire/frames.ts'

const fragment = new Uint8Array(1_000)
const COST = fragment.length + LINK_OVERHEAD_BYTES

function frame(seq: number, base: number): LinkDataFrame {
  return {
    kind: 'linkData',
    epoch: 1,
    lane: 'messages',
    first: true,
    last: true,
    seq,
    base,
    fragment,
  }
}

it.each([
  { event: 'the gap before them is filled', next: frame(0, 0), delivered: [0, 1, 2] },
  { event: 'the sender abandons them', next: frame(3, 3), delivered: [3] },
])('releases the window that early fragments occupy when $event', ({ next, delivered }) => {
  const unread = { bytes: 0 }
  const lane = new ReceivingLane({ next: 0, rejected: [] }, unread)
  lane.receive(frame(1, 0))
  lane.receive(frame(2, 0))
  expect(lane.windowBytes).toBe(LINK_WINDOW_BYTES - 2 * COST)

  const { messages } = lane.receive(next)
  expect(messages.map(({ seq }) => seq)).toEqual(delivered)

  // The application reads the messages.
  unread.bytes -= messages.length * COST
  expect(lane.windowBytes).toBe(LINK_WINDOW_BYTES)
})

it('delivers a buffered fragment once the sender has given up the one before it', () => {
  const lane = new ReceivingLane({ next: 0, rejected: [] }, { bytes: 0 })
  lane.receive(frame(1, 0))

  const { messages } = lane.receive(frame(1, 1))
  expect(messages.map(({ seq }) => seq)).toEqual([1])
  expect(lane.acknowledgement.next).toBe(2)
})
