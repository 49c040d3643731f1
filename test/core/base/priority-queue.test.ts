// Tests the queue with weighted priorities. Each priority gets its share, and items of the same
// priority stay in order.

import { describe, expect, it } from 'vitest'
import {
  PRIORITIES,
  type Priority,
  PriorityQueue,
} from '../../../protocol/core/base/containers/priority-queue.ts'

interface Item {
  readonly priority: Priority
  readonly n: number
}

function filled(each: number): PriorityQueue<Item> {
  const queue = new PriorityQueue<Item>()
  for (let n = 0; n < each; n++) {
    for (const priority of PRIORITIES) {
      queue.push({ priority, n })
    }
  }

  return queue
}

describe('the priority queue', () => {
  it('serves backlogged priorities in the ratio 8 : 4 : 2 : 1', () => {
    const queue = filled(1_000)
    const served: Record<Priority, number> = { critical: 0, high: 0, normal: 0, low: 0 }

    for (let i = 0; i < 150; i++) {
      served[queue.shift()?.priority as Priority]++
    }

    expect(served).toEqual({ critical: 80, high: 40, normal: 20, low: 10 })
  })

  it('serves every item, and preserves the order within each priority', () => {
    const queue = filled(50)
    const seen = new Map<Priority, number[]>()

    for (let item = queue.shift(); item !== undefined; item = queue.shift()) {
      seen.set(item.priority, [...(seen.get(item.priority) ?? []), item.n])
    }

    for (const priority of PRIORITIES) {
      expect(seen.get(priority)).toEqual(Array.from({ length: 50 }, (_, n) => n))
    }

    expect(queue.length).toBe(0)
  })

  it('does not let an idle priority accumulate credit', () => {
    const queue = new PriorityQueue<Item>()
    for (let n = 0; n < 1_000; n++) {
      queue.push({ priority: 'critical', n })
    }

    for (let n = 0; n < 500; n++) {
      queue.shift()
    }

    for (let n = 0; n < 100; n++) {
      queue.push({ priority: 'low', n })
    }

    const next = Array.from({ length: 18 }, () => queue.shift()?.priority)
    expect(next.filter((priority) => priority === 'low').length).toBeLessThanOrEqual(3)
  })

  it('passes over a priority that is not ready, which saves up no turns meanwhile', () => {
    const queue = new PriorityQueue<Item>()
    for (let n = 0; n < 200; n++) {
      queue.push({ priority: 'low', n })
      queue.push({ priority: 'normal', n })
    }

    for (let n = 0; n < 100; n++) {
      const item = queue.first(({ priority }) => priority !== 'low') as Item
      expect(item).toEqual({ priority: 'normal', n })

      queue.remove(item)
      queue.charge(item.priority, 1)
    }

    const next = Array.from({ length: 30 }, () => queue.shift()?.priority)
    expect(next.filter((priority) => priority === 'low').length).toBeLessThanOrEqual(11)
  })

  it('lets a more urgent item overtake one that is partly served', () => {
    const queue = new PriorityQueue<Item>()
    queue.push({ priority: 'low', n: 0 })
    queue.charge('low', 1_000)
    expect(queue.first()).toEqual({ priority: 'low', n: 0 })

    queue.push({ priority: 'critical', n: 1 })
    expect(queue.shift()).toEqual({ priority: 'critical', n: 1 })
    expect(queue.shift()).toEqual({ priority: 'low', n: 0 })
  })

  it('removes exactly the items that the predicate of retain() rejects', () => {
    const queue = filled(3)
    queue.retain(({ n }) => n !== 0)
    expect(queue.length).toBe(8)
    expect([...queue].every(({ n }) => n > 0)).toBe(true)
    queue.clear()
    expect(queue.shift()).toBeUndefined()
  })
})
