// The order in which a mailbox sends envelopes: by weight between priorities, and in order of arrival within one. No
// priority starves. The rules are the same for pushes and for pages.

import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { PRIORITIES, type Priority, PriorityQueue } from '../../../protocol/core/base/priority-queue.ts'
import { Box, numberOf, UNPACED } from './mailbox.ts'

/** Stores this many envelopes of each priority, in turns. */
function fill(box: Box, each: number): void {
  for (let n = 0; n < each * 4; n++) box.put(n + 1, { priority: PRIORITIES[n % 4] as Priority })
}

const shares = (served: readonly Priority[]) =>
  PRIORITIES.map((priority) => served.filter((each) => each === priority).length)

/** Returns the priorities of the next `count` envelopes, pushed through a window of this size. */
function pushedWith(box: Box, window: number, count: number): Priority[] {
  const served: Priority[] = []
  box.owner({ envelopes: window, bytes: 1 << 22 })
  while (served.length < count) {
    const came = box.came()
    if (came.length === 0) throw new Error('nothing comes any more')
    served.push(...came.map(({ stored }) => stored.priority))
    box.tell({ kind: 'ack', ids: came.map(({ stored }) => stored.id) })
  }
  return served.slice(0, count)
}

function pagedBy(box: Box, limit: number, count: number): Priority[] {
  const served: Priority[] = []
  let cursor: Uint8Array | undefined
  while (served.length < count) {
    const page = box.machine.page(cursor, limit, box.nowMs)
    if (page === undefined || page.envelopes.length === 0) throw new Error('nothing comes any more')
    served.push(...page.envelopes.map(({ priority }) => priority))
    cursor = page.cursor
  }
  return served.slice(0, count)
}

describe('mailbox order: weights of 4 : 2 : 1 : 0.5 between priorities', () => {
  it.each([1, 2, 7, 64])('mailbox order: follows the weights through a window of %i', (window) => {
    const box = new Box(UNPACED)
    fill(box, 100)
    expect(shares(pushedWith(box, window, 150))).toEqual([80, 40, 20, 10])
  })

  it.each([1, 2, 7, 64])('mailbox order: follows the weights on pages of %i', (limit) => {
    const box = new Box(UNPACED)
    fill(box, 100)
    expect(shares(pagedBy(box, limit, 150))).toEqual([80, 40, 20, 10])
  })

  it('mailbox order: follows the weights if the mailbox sleeps in between', () => {
    const box = new Box(UNPACED)
    fill(box, 100)
    box.owner({ envelopes: 1, bytes: 1 << 22 })
    const served: Priority[] = []
    while (served.length < 150) {
      const [next] = box.came()
      if (next === undefined) throw new Error('nothing comes any more')
      served.push(next.stored.priority)
      box.sleeps()
      box.tell({ kind: 'ack', ids: [next.stored.id] })
    }
    expect(shares(served)).toEqual([80, 40, 20, 10])
  })
})

describe('mailbox order: critical envelopes without end', () => {
  it.each([1, 3])('mailbox order: a low envelope is sent too, through a window of %i', (window) => {
    const box = new Box(UNPACED)
    box.put(1, { priority: 'low' })
    for (let n = 2; n < 20; n++) box.put(n, { priority: 'critical' })
    box.owner({ envelopes: window, bytes: 1 << 22 })
    const served: number[] = []
    for (let n = 20; !served.includes(1); n++) {
      if (served.length > 20) throw new Error('the low one starves')
      const came = box.numbers()
      served.push(...came)
      box.put(n, { priority: 'critical' })
      box.ack(...came)
    }
  })

  it('mailbox order: a low envelope is sent too, on pages of one envelope', () => {
    const box = new Box(UNPACED)
    box.put(1, { priority: 'low' })
    let cursor: Uint8Array | undefined
    for (let n = 2; ; n++) {
      if (n > 20) throw new Error('the low one starves')
      box.put(n, { priority: 'critical' })
      const page = box.machine.page(cursor, 1, box.nowMs)
      if (page?.envelopes[0]?.priority === 'low') break
      cursor = page?.cursor
    }
  })
})

describe('mailbox order: random events', () => {
  const step = fc.oneof(
    { weight: 3, arbitrary: fc.constantFrom(...PRIORITIES) },
    { weight: 2, arbitrary: fc.constantFrom('take', 'sleep') },
  )
  const steps = fc.array(step, { maxLength: 120, size: 'max' })

  it('mailbox order: is that of a priority queue', () => {
    fc.assert(
      fc.property(steps, fc.integer({ min: 1, max: 4 }), (steps, window) => {
        const box = new Box(UNPACED)
        const queue = new PriorityQueue<{ priority: Priority; n: number }>()
        box.owner({ envelopes: window, bytes: 1 << 22 })
        const underWay: number[] = []
        for (const [n, step] of steps.entries()) {
          if (step === 'sleep') box.sleeps()
          else if (step === 'take') box.ack(...underWay.splice(0, 1))
          else {
            box.put(n, { priority: step })
            queue.push({ priority: step, n })
          }
          const pushed = box.numbers()
          expect(pushed).toEqual(pushed.map(() => queue.shift()?.n))
          underWay.push(...pushed)
          expect(underWay.length).toBe(Math.min(window, underWay.length + queue.length))
        }
      }),
      { numRuns: 300 },
    )
  })

  it('mailbox order: envelopes of one priority are sent in order of arrival', () => {
    fc.assert(
      fc.property(steps, (steps) => {
        const box = new Box(UNPACED)
        const last: Partial<Record<Priority, number>> = {}
        box.owner({ envelopes: 2, bytes: 1 << 22 })
        for (const [n, step] of steps.entries()) {
          const came = box.came()
          for (const { stored } of came) {
            expect(numberOf(stored.id)).toBeGreaterThan(last[stored.priority] ?? -1)
            last[stored.priority] = numberOf(stored.id)
          }
          if (step === 'take') box.tell({ kind: 'ack', ids: came.map(({ stored }) => stored.id) })
          else if (step === 'sleep') box.sleeps()
          else box.put(n, { priority: step })
        }
      }),
    )
  })
})
