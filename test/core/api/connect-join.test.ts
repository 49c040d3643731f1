// Tests how `connect().join()` ends while the client is still waiting for a feature's code.

import { afterEach, expect, it, vi } from 'vitest'
import type { Feature } from '../../../client/core/api.ts'
import { DOWNLOAD_TIMEOUT_MS } from '../../../client/core/base/lazy-code.ts'
import { connect } from '../../support/connect.ts'

const EDGE = 'https://edge.invalid'
const hanging: Feature = { name: 'hanging', load: () => new Promise(() => {}) }
const failing: Feature = { name: 'failing', load: () => Promise.reject(new Error('offline')) }

afterEach(() => vi.useRealTimers())

it.each([
  { download: 'fails', feature: failing },
  { download: 'hangs', feature: hanging },
])('rejects like `connect()` if a download $download', async ({ feature }) => {
  vi.useFakeTimers()
  const joining = connect(EDGE, { features: [feature] }).room('lobby').ready
  const outcome = joining.catch((error: unknown) => error)

  await vi.advanceTimersByTimeAsync(DOWNLOAD_TIMEOUT_MS)

  expect(await outcome).toMatchObject({
    code: 'edge-unreachable',
    message: expect.stringContaining('a part of the client did not load'),
  })
})

it.each(['connect', 'join'])('rejects at once if %s() is aborted', async (call) => {
  vi.useFakeTimers()
  const controller = new AbortController()
  const { signal } = controller
  const connecting = connect(EDGE, { features: [hanging], ...(call === 'connect' && { signal }) })
  const joining = connecting.room('lobby', call === 'join' ? { signal } : {}).ready
  const outcome = joining.catch((error: unknown) => error)

  controller.abort()

  expect(await outcome).toMatchObject({ code: 'aborted' })
})

it('counts its timeout from the call', async () => {
  vi.useFakeTimers()
  const joining = connect(EDGE, { features: [hanging] }).room('lobby', { timeoutMs: 200 }).ready
  const outcome = joining.catch((error: unknown) => error)

  await vi.advanceTimersByTimeAsync(200)

  expect(await outcome).toMatchObject({ code: 'timeout' })
})
