// Tests what a message router, such as mail, learns about blocked peers.

import { expect, it } from 'vitest'
import type { PeerId } from '../../client/core/base/endpoint.ts'
import { isBlockedInAnyTab } from '../../client/host/router-port.ts'
import type { Client } from '../../client/runtime/client.ts'

it('does not call a peer unblocked if the list of blocked peers cannot be read', async () => {
  const failure = new Error('the disk has failed')
  const storage = { get: () => Promise.reject(failure) }
  const client = { parts: { isPersistent: true, storage } } as unknown as Client

  await expect(isBlockedInAnyTab(client, 'eve' as PeerId)).rejects.toBe(failure)
})
