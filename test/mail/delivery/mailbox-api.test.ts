// Tests how a client reads the answers to its HTTP requests to mailboxes.

import { expect, it, vi } from 'vitest'
import type { EdgeAccess, FeatureHost } from '../../../client/host/index.ts'
import { MailboxApi } from '../../../client/mail/mailboxes/mailbox-api.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'

function requestDevices(response: Response, onUserDenied = () => {}) {
  const edge = { url: new URL('https://edge.test'), fetch: async () => response }
  const api = new MailboxApi({} as FeatureHost, edge as unknown as EdgeAccess, onUserDenied)

  return api.getDevices('bob' as PeerId)
}

it('ignores ids of unreadable envelopes that are not strings', async () => {
  const response = Response.json({ devices: [], unreadable: [1, 'an id', null, {}] })

  expect((await requestDevices(response))?.unreadable).toEqual(['an id'])
})

it('does not mistake its own failure to handle a denial for an outage', async () => {
  const response = Response.json({ error: { code: 'origin-denied' } }, { status: 403 })
  const onUserDenied = vi.fn(() => {
    throw new Error('a bug')
  })

  await expect(requestDevices(response, onUserDenied)).rejects.toThrow('a bug')
})
