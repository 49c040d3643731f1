// Tests what becomes of a document if y-websocket is disabled while another server keeps the shared
// class in use.

import { evictDurableObject, runDurableObjectAlarm, runInDurableObject } from 'cloudflare:test'
import { env } from 'cloudflare:workers'
import { expect, it, onTestFinished } from 'vitest'
import { EdgeObject } from '../../../../durable-objects/core/edge-object.ts'
import { yWebsocket } from '../../../../durable-objects/features/compat/y-websocket/index.ts'
import { DAY_MS } from '../../../../protocol/core/base/units.ts'
import { AWARENESS_QUERY } from '../../../../protocol/features/compat/y-websocket/frames.ts'
import { compatClient } from '../../../support/edge/compat-client.ts'

const { COMPAT_OBJECTS } = env as unknown as { COMPAT_OBJECTS: DurableObjectNamespace }

it('closes a leftover socket, and keeps the data and the alarm', async () => {
  const { socket } = await compatClient('y-websocket/retired')
  const closed = new Promise<CloseEvent>((resolve) => socket.addEventListener('close', resolve))
  const object = COMPAT_OBJECTS.getByName('default/y-websocket/retired')
  await runInDurableObject(object, async (_, { storage }) => {
    storage.kv.put('kept', true)
    await storage.setAlarm(Date.now() + DAY_MS)
  })

  EdgeObject.features.splice(EdgeObject.features.indexOf(yWebsocket), 1)
  onTestFinished(() => void EdgeObject.features.push(yWebsocket))
  await evictDurableObject(object)

  socket.send(AWARENESS_QUERY)
  expect((await closed).reason).toBe('edge-changed')

  expect(await runDurableObjectAlarm(object)).toBe(true)
  await runInDurableObject(object, async (_, { storage }) => {
    expect(storage.kv.get('kept')).toBe(true)
    expect(await storage.getAlarm()).toBeGreaterThan(Date.now() + 6 * DAY_MS)
  })
})
