// The order and the error policy of the serial queue.

import { expect, it } from 'vitest'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'

it('starts a task only when the one before it has settled', async () => {
  const queue = new SerialQueue()
  const gate = Promise.withResolvers<void>()
  const events: string[] = []

  void queue.run(() => gate.promise.then(() => events.push('first')))
  void queue.run(() => events.push('second'))
  await new Promise((resolve) => setImmediate(resolve))
  expect(events).toEqual([])
  expect(queue.size).toBe(2)

  gate.resolve()
  await queue.settled()
  expect(events).toEqual(['first', 'second'])
  expect(queue.size).toBe(0)
})

it('gives a failure to its caller alone, and continues', async () => {
  const queue = new SerialQueue()
  const failing = queue.run(() => Promise.reject(new Error('disk full')))
  const settled = queue.settled()
  const next = queue.run(() => 'done')

  await expect(failing).rejects.toThrow('disk full')
  await expect(settled).resolves.toBeUndefined()
  await expect(next).resolves.toBe('done')
})
