// Tests that subscribers ask an idle topic's relay to look for vanished subscribers.
// relay.edge.test.ts covers the relay's side.

import { expect, it, onTestFinished, vi } from 'vitest'
import { encodeFrames } from '../../../protocol/features/topics/frames.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { subscribe } from './subscribers.ts'

it('sends a sweep with its ping when the topic has other subscribers', async () => {
  const edge = await LocalEdge.start()
  onTestFinished(() => edge.stop())
  onTestFinished(() => void vi.restoreAllMocks())
  await subscribe(edge.url, 'idle')

  // This jitter schedules the second subscriber's first ping after three seconds.
  vi.spyOn(Math, 'random').mockReturnValue(0.1)
  const send = vi.spyOn(WebSocket.prototype, 'send')
  await subscribe(edge.url, 'idle')
  await expect.poll(() => send.mock.calls).toContainEqual([encodeFrames([{ kind: 'sweep' }])])
})
