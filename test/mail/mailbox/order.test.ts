// A mailbox delivers envelopes by weighted priority, and in arrival order within a priority. No
// priority starves, whether envelopes are pushed or read in pages.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  PRIORITIES,
  type Priority,
  PriorityQueue,
} from '../../../protocol/core/base/containers/priority-queue.ts'
import { cases } from '../../support/cases.ts'
import { NO_RATE_LIMITS, numberOf, TestMailbox } from './mailbox.ts'

/** Stores the same number of envelopes (`each`) for every priority, interleaving the priorities. */
function fill(box: TestMailbox, each: number): void {
  for (let n = 0; n < each * 4; n++) {
    box.put(n + 1, { priority: PRIORITIES[n % 4] as Priority })
  }
}

const shares = (served: readonly Priority[]) =>
  PRIORITIES.map((priority) => served.filter((each) => each === priority).length)

/**
 * Returns the priorities of the next `count` envelopes, as the mailbox pushes them to an owner with
 * the given receive window.
 */
function pushedWith(box: TestMailbox, window: number, count: number): Priority[] {
  const served: Priority[] = []
  box.owner({ envelopes: window, bytes: 1 << 22 })

  while (served.length < count) {
    const pushed = box.takePushed()
    if (pushed.length === 0) {
      throw new Error('the mailbox stopped delivering')
    }

    served.push(...pushed.map(({ stored }) => stored.priority))
    box.dispatch({ kind: 'ack', ids: pushed.map(({ stored }) => stored.id) })
  }

  return served.slice(0, count)
}

function pagedBy(box: TestMailbox, limit: number, count: number): Priority[] {
  const served: Priority[] = []
  let cursor: Uint8Array | undefined

  while (served.length < count) {
    const page = box.machine.page(cursor, limit, box.nowMs)
    if (page === undefined || page.envelopes.length === 0) {
      throw new Error('the mailbox stopped delivering')
    }

    served.push(...page.envelopes.map(({ priority }) => priority))
    cursor = page.cursor
  }

  return served.slice(0, count)
}

describe('a mailbox with priority weights of 4 : 2 : 1 : 0.5', () => {
  it.each([1, 2, 7, 64])(
    'pushes envelopes in proportion to the weights when the window size is %i',
    (window) => {
      const box = new TestMailbox(NO_RATE_LIMITS)
      fill(box, 100)
      expect(shares(pushedWith(box, window, 150))).toEqual([80, 40, 20, 10])
    },
  )

  it.each([1, 2, 7, 64])(
    'returns envelopes in proportion to the weights when the page size is %i',
    (limit) => {
      const box = new TestMailbox(NO_RATE_LIMITS)
      fill(box, 100)
      expect(shares(pagedBy(box, limit, 150))).toEqual([80, 40, 20, 10])
    },
  )

  it('maintains these proportions across hibernation', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    fill(box, 100)
    box.owner({ envelopes: 1, bytes: 1 << 22 })
    const served: Priority[] = []
    while (served.length < 150) {
      const [next] = box.takePushed()
      if (next === undefined) {
        throw new Error('the mailbox stopped delivering')
      }

      served.push(next.stored.priority)
      box.hibernate()
      box.dispatch({ kind: 'ack', ids: [next.stored.id] })
    }

    expect(shares(served)).toEqual([80, 40, 20, 10])
  })
})

describe('a mailbox under a constant stream of critical envelopes', () => {
  it.each([1, 3])('still pushes a low-priority envelope when the window size is %i', (window) => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    box.put(1, { priority: 'low' })

    for (let n = 2; n < 20; n++) {
      box.put(n, { priority: 'critical' })
    }

    box.owner({ envelopes: window, bytes: 1 << 22 })
    const served: number[] = []
    for (let n = 20; !served.includes(1); n++) {
      if (served.length > 20) {
        throw new Error('the low-priority envelope was starved')
      }

      const pushed = box.numbers()
      served.push(...pushed)
      box.put(n, { priority: 'critical' })
      box.ack(...pushed)
    }
  })

  it('still returns a low-priority envelope when the page size is one', () => {
    const box = new TestMailbox(NO_RATE_LIMITS)
    box.put(1, { priority: 'low' })
    let cursor: Uint8Array | undefined

    for (let n = 2; ; n++) {
      if (n > 20) {
        throw new Error('the low-priority envelope was starved')
      }

      box.put(n, { priority: 'critical' })
      const page = box.machine.page(cursor, 1, box.nowMs)
      if (page?.envelopes[0]?.priority === 'low') {
        break
      }

      cursor = page?.cursor
    }
  })
})

describe('a mailbox under random events', () => {
  const step = fc.oneof(
    { weight: 3, arbitrary: fc.constantFrom(...PRIORITIES) },
    { weight: 2, arbitrary: fc.constantFrom('take', 'sleep') },
  )
  const steps = fc.array(step, { maxLength: 120, size: 'max' })

  it('delivers in the same order as a priority queue', async () => {
    await fc.assert(
      fc.property(steps, fc.integer({ min: 1, max: 4 }), (steps, window) => {
        const box = new TestMailbox(NO_RATE_LIMITS)
        const queue = new PriorityQueue<{ priority: Priority; n: number }>()
        box.owner({ envelopes: window, bytes: 1 << 22 })
        const inFlight: number[] = []

        for (const [n, step] of steps.entries()) {
          if (step === 'sleep') {
            box.hibernate()
          } else if (step === 'take') {
            box.ack(...inFlight.splice(0, 1))
          } else {
            box.put(n, { priority: step })
            queue.push({ priority: step, n })
          }

          const pushed = box.numbers()
          expect(pushed).toEqual(pushed.map(() => queue.shift()?.n))
          inFlight.push(...pushed)
          expect(inFlight.length).toBe(Math.min(window, inFlight.length + queue.length))
        }
      }),
      { numRuns: cases(300) },
    )
  })

  it('sends envelopes of the same priority in order of arrival', async () => {
    await fc.assert(
      fc.property(steps, (steps) => {
        const box = new TestMailbox(NO_RATE_LIMITS)
        const last: Partial<Record<Priority, number>> = {}
        box.owner({ envelopes: 2, bytes: 1 << 22 })

        for (const [n, step] of steps.entries()) {
          const pushed = box.takePushed()
          for (const { stored } of pushed) {
            expect(numberOf(stored.id)).toBeGreaterThan(last[stored.priority] ?? -1)
            last[stored.priority] = numberOf(stored.id)
          }

          if (step === 'take') {
            box.dispatch({ kind: 'ack', ids: pushed.map(({ stored }) => stored.id) })
          } else if (step === 'sleep') {
            box.hibernate()
          } else {
            box.put(n, { priority: step })
          }
        }
      }),
    )
  })
})
