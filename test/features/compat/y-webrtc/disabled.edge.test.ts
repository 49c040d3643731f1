// Tests what happens if y-webrtc is disabled while another server keeps the shared class in use.

import { evictDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it, onTestFinished } from 'vitest'
import { deployment } from '../../../../durable-objects/core/deployment.ts'
import { yWebrtc } from '../../../../durable-objects/features/compat/y-webrtc/index.ts'
import { compatClient } from '../../../support/edge/compat-client.ts'

const { COMPAT_OBJECTS } = env as unknown as { COMPAT_OBJECTS: DurableObjectNamespace }

it('closes a leftover socket', async () => {
  const { socket, closed } = await compatClient('y-webrtc?network=retired')

  deployment.features.splice(deployment.features.indexOf(yWebrtc), 1)
  onTestFinished(() => void deployment.features.push(yWebrtc))
  await evictDurableObject(COMPAT_OBJECTS.getByName('retired/y-webrtc/hub'))

  socket.send(JSON.stringify({ type: 'subscribe', topics: ['notes'] }))
  expect(await closed).toBe('edge-changed')
})
