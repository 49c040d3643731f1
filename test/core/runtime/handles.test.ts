// Tests the life cycle of a handle, without a client.

import { expect, it, vi } from 'vitest'
import type { HandleEvents } from '../../../client/core/api.ts'
import { OpenHandle, SharedResource } from '../../../client/core/base/handles.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'

it('runs a cleanup only once if its owner asks for it after the handle has closed', async () => {
  const handle = new OpenHandle(new SharedResource<HandleEvents>('the poll', [], () => {}))
  const cleanup = vi.fn()
  const cleanUpNow = handle.addCleanup(cleanup)

  await handle.close()
  cleanUpNow()
  expect(cleanup).toHaveBeenCalledOnce()
})

it('rejects a call with the failure that has closed the handle, or else with `closed`', async () => {
  const failure = new WaypostError('not-allowed', 'the user may not vote')
  const voteAfterEnd = async (error?: WaypostError) => {
    const resource = new SharedResource<HandleEvents>('the poll', [], () => {})
    const handle = new OpenHandle(resource)
    await resource.end(error)
    return handle.guard('vote', {}, async () => {})
  }

  await expect(voteAfterEnd(failure)).rejects.toBe(failure)
  await expect(voteAfterEnd()).rejects.toMatchObject({ code: 'closed' })
})

it('does not blame an outage for a handle that the application has closed during it', async () => {
  const resource = new SharedResource<HandleEvents>('the poll', [], () => {})
  const [closed] = [new OpenHandle(resource), new OpenHandle(resource)]
  resource.setState('offline', new WaypostError('edge-unreachable', 'the edge is down'))

  await closed.close()

  expect(closed.signal.reason).toMatchObject({ code: 'closed' })
})
