// Tests the small helpers that all features share: backoff, the bounded map, deadlines, abortable
// waits, lazy loading and bounded reads.

import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { lazy, orAborted, sleep, withDeadline } from '../../../protocol/core/base/promises.ts'
import { readStream } from '../../../protocol/core/base/read-stream.ts'

describe('backoffMs', () => {
  test('doubles the delay up to the maximum', () => {
    expect([0, 1, 2, 3, 5_000].map((retry) => backoffMs(retry, 100, 500))).toEqual([
      100, 200, 400, 500, 500,
    ])
  })

  test('draws a jittered delay from the upper half of the range', () => {
    expect([0, 0.5].map((draw) => backoffMs(2, 100, 500, () => draw))).toEqual([200, 300])
  })
})

describe('BoundedMap', () => {
  test('evicts the least recently set entry, and reports it', () => {
    const onEvict = vi.fn()
    const map = new BoundedMap<string, number>(2, onEvict).set('a', 1).set('b', 2).set('a', 3)
    map.get('b')
    map.set('c', 4)
    expect([...map.keys()]).toEqual(['a', 'c'])
    expect(onEvict.mock.calls).toEqual([[2, 'b']])
  })
})

describe('withDeadline', () => {
  beforeEach(() => void vi.useFakeTimers())
  afterEach(() => void vi.useRealTimers())

  test('settles like the promise and leaves no timer behind', async () => {
    await expect(withDeadline(Promise.resolve(1), 50)).resolves.toBe(1)
    await expect(withDeadline(Promise.reject(new Error('broken')), 50)).rejects.toThrow('broken')
    expect(vi.getTimerCount()).toBe(0)
  })

  test('rejects at the deadline, or resolves with the fallback', async () => {
    const pending = new Promise(() => {})
    const results = Promise.allSettled([
      withDeadline(pending, 50),
      withDeadline(pending, 50, () => 'late'),
    ])
    await vi.advanceTimersByTimeAsync(50)
    expect(await results).toMatchObject([
      { reason: { message: 'timed out after 50 ms' } },
      { value: 'late' },
    ])
  })
})

describe('lazy', () => {
  test('shares one load between callers, and loads again only after a failure', async () => {
    const load = vi.fn().mockRejectedValueOnce(new Error('offline')).mockResolvedValue('module')
    const get = lazy(load)
    expect(get.promise).toBeUndefined()
    await expect(Promise.all([get(), get()])).rejects.toThrow('offline')
    expect([await get(), await get(), await get.promise]).toEqual(['module', 'module', 'module'])
    expect(load).toHaveBeenCalledTimes(2)
  })
})

describe('orAborted', () => {
  test('rejects if the signal is already aborted, even if the promise has resolved', async () => {
    await expect(orAborted(Promise.resolve(1), AbortSignal.abort('closed'))).rejects.toBe('closed')
  })

  test('ends a sleep as soon as the signal is aborted', async () => {
    const controller = new AbortController()
    const sleeping = sleep(60_000, controller.signal)
    controller.abort('closed')
    await expect(sleeping).rejects.toBe('closed')
  })
})

describe('readStream', () => {
  test('reads a stream of exactly the maximum length, and returns no bytes for a missing body', async () => {
    expect(await readStream(new Blob(['ab', 'c']).stream(), 3)).toEqual(Uint8Array.of(97, 98, 99))
    expect(await readStream(null, 0)).toEqual(new Uint8Array())
  })

  test('cancels an endless stream once it exceeds the maximum length', async () => {
    const cancel = vi.fn()
    const endless = new ReadableStream<Uint8Array>({
      pull: (queue) => queue.enqueue(new Uint8Array(10)),
      cancel,
    })
    expect(await readStream(endless, 25)).toBeUndefined()
    expect(cancel).toHaveBeenCalledOnce()
  })
})
