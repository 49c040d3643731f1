// Tests documents where `crypto.subtle` is missing, as on a page that is served over plain HTTP.

import { expect, it, onTestFinished, vi } from 'vitest'
import { openDocument } from '../../../client/features/documents/index.ts'
import { openClient } from '../../support/clients/clients.ts'

it('says that a password needs crypto.subtle', async () => {
  vi.stubGlobal('crypto', { getRandomValues: crypto.getRandomValues.bind(crypto) })
  onTestFinished(() => void vi.unstubAllGlobals())
  const opening = openDocument(
    (await openClient('http://127.0.0.1:9')).room('notes', { password: 'secret' }),
  ).ready
  await expect(opening).rejects.toMatchObject({
    code: 'unsupported',
    message: expect.stringContaining('room passwords need crypto.subtle'),
  })
})
