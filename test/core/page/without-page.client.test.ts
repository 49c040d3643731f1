// Tests the client in a runtime that has a `window` but no page, as React Native does.

import { expect, it, onTestFinished, vi } from 'vitest'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('imports, connects and chats where `window` exists without events, a document or a location', async () => {
  const edge = await LocalEdge.start()
  onTestFinished(() => edge.stop())
  vi.stubGlobal('window', globalThis)
  vi.stubGlobal('navigator', { product: 'ReactNative' })
  onTestFinished(() => void vi.unstubAllGlobals())
  const { createClient } = await import('../../../client/index.ts')
  await using ada = createClient({ edge: edge.url })
  await using bob = createClient({ edge: edge.url })
  const chat = (await ada.room('lobby').ready).channel('chat')
  const received = new Promise((resolve) => chat.on('message', resolve))
  await bob.room('lobby').channel('chat').send('hello')
  expect(await received).toBe('hello')
})
