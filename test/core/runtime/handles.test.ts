// Tests the life cycle of a handle, without a client.

import { expect, it, vi } from 'vitest'
import type { HandleEvents } from '../../../client/core/api.ts'
import { OpenHandle, SharedResource } from '../../../client/core/base/handles.ts'

it('runs a cleanup only once if its owner asks for it after the handle has closed', async () => {
  const handle = new OpenHandle(new SharedResource<HandleEvents>('the poll', [], () => {}))
  const cleanup = vi.fn()
  const cleanUpNow = handle.addCleanup(cleanup)

  await handle.close()
  cleanUpNow()
  expect(cleanup).toHaveBeenCalledOnce()
})
