// Tests how the client's one loader repeats and reports failed downloads.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { loadCode } from '../../../client/core/base/lazy-code.ts'

beforeEach(() => vi.useFakeTimers())
afterEach(() => vi.useRealTimers())

function failing(times: number) {
  let calls = 0
  return vi.fn(async () => {
    if (++calls <= times) {
      throw new TypeError('Failed to fetch')
    }

    return 'code'
  })
}

async function outcomeOf(loading: Promise<unknown>): Promise<unknown> {
  const outcome = loading.catch((error) => error)
  await vi.runAllTimersAsync()
  return outcome
}

it('hides a short failure from the caller', async () => {
  expect(await outcomeOf(loadCode(failing(2)))).toBe('code')
})

it('reports a lasting failure with its cause, and starts afresh with the next call', async () => {
  const download = failing(3)

  expect(await outcomeOf(loadCode(download))).toMatchObject({
    code: 'edge-unreachable',
    message: expect.stringContaining('Failed to fetch'),
    hint: expect.stringContaining('reload the page'),
  })

  expect(await outcomeOf(loadCode(download))).toBe('code')
})

it('keeps trying for as long as the code is needed, and no longer', async () => {
  expect(await outcomeOf(loadCode(failing(50), { retryWhile: () => true }))).toBe('code')

  const download = failing(50)
  await outcomeOf(loadCode(download, { retryWhile: () => download.mock.calls.length < 10 }))
  expect(download).toHaveBeenCalledTimes(10)
})
