// Tests when a client renews its records. No client runs in this process, so the fake clock can
// advance by days without running other timers.

import { afterEach, describe, expect, it, vi } from 'vitest'
import { ContentProvider } from '../../client/dht/content/content-provider.ts'
import { Republisher, renewAtMs } from '../../client/dht/republisher.ts'
import { deviceClock } from '../support/time/device-clock.ts'

describe('republisher', () => {
  afterEach(() => {
    vi.useRealTimers()
  })

  it('renews a record in the last quarter of its lifetime, and retries a failed renewal after a minute', async () => {
    vi.useFakeTimers()
    const startMs = Date.now()
    const said: string[] = []
    const renewals = new Republisher(deviceClock(), () => {})
    const day = 24 * 3_600_000
    const atMs = renewAtMs(startMs, startMs + day)
    expect(atMs - startMs).toBe((3 * day) / 4 + 1_000)
    let fails = true
    renewals.set('a', atMs, async () => {
      said.push(`a ${Date.now() - startMs}`)

      if (fails) {
        throw new Error('no network')
      }

      return Date.now() + day
    })

    renewals.set('b', atMs - 1, async () => void said.push('b'))

    await vi.advanceTimersByTimeAsync(atMs - startMs)
    expect(said).toEqual(['b', `a ${atMs - startMs}`])
    fails = false
    await vi.advanceTimersByTimeAsync(60_000)
    expect(said.slice(2)).toEqual([`a ${atMs - startMs + 60_000}`])
    await vi.advanceTimersByTimeAsync(day)
    expect(said).toHaveLength(4)
    renewals.close()
    await vi.advanceTimersByTimeAsync(2 * day)
    expect(said).toHaveLength(4)
  })

  it('ignores a renewal that is scheduled after it has closed', async () => {
    vi.useFakeTimers()
    const publish = vi.fn(async () => undefined)
    const renewals = new Republisher(deviceClock(), () => {})
    renewals.close()

    renewals.set('a', Date.now() + 1_000, publish)
    await vi.advanceTimersByTimeAsync(2_000)
    expect(publish).not.toHaveBeenCalled()
  })

  it('retries a failed renewal of stored content even if more content is added meanwhile', async () => {
    vi.useFakeTimers()
    const day = 24 * 3_600_000
    const clock = deviceClock()
    const store = { contents: [{ root: 'old', untilMs: Date.now() + day }], add: async () => {} }
    const provider = new ContentProvider({
      host: { edge: { clock }, peers: { onStream() {} }, report: {} },
      republisher: new Republisher(clock, () => {}),
      openStore: async () => store,
    } as never)
    const provide = vi
      .spyOn(provider, 'provide')
      .mockRejectedValueOnce(new Error('no network'))
      .mockResolvedValue(Date.now() + day)

    await provider.start()
    await vi.advanceTimersByTimeAsync(1_000)
    await provider.storeAndProvide({ root: 'new' } as never, day, new AbortController().signal)
    await vi.advanceTimersByTimeAsync(60_000)

    expect(provide.mock.calls.map(([roots]) => roots)).toEqual([['old'], ['new'], ['old']])
  })

  it('promptly renews entries that fell due while the device slept', async () => {
    vi.useFakeTimers()
    const closing = new AbortController()
    const publish = vi.fn(async () => undefined)
    new Republisher(deviceClock(closing.signal), () => {}).set('a', Date.now() + 3_600_000, publish)
    vi.setSystemTime(Date.now() + 3_600_000)
    await vi.advanceTimersByTimeAsync(2_001)
    closing.abort()
    expect(publish).toHaveBeenCalledOnce()
  })
})
