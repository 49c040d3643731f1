// Tests what a message router, such as mail, learns about blocked peers.

import { expect, it } from 'vitest'
import type { PeerId } from '../../client/core/base/endpoint.ts'
import type { WaypostClient } from '../../client/core/client.ts'
import { createRouterPort } from '../../client/core/host/router-port.ts'

it('does not call a peer unblocked if the list of blocked peers cannot be read', async () => {
  const failure = new Error('the disk has failed')
  const storage = { get: () => Promise.reject(failure) }
  const client = { parts: { isPersistent: true, storage } } as unknown as WaypostClient

  await expect(createRouterPort(client).isBlocked('eve' as PeerId)).rejects.toBe(failure)
})
