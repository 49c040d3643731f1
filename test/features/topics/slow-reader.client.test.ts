// Tests a topic's relay with a subscriber whose socket is full. Filling it takes most of a minute.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { get } from 'node:http'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { subscribe } from './subscribers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it('removes a subscriber that does not read its socket', async () => {
  const { topic } = await subscribe(edge.url, 'slow-reader')
  const [peer, session, none] = [randomBytes(32), randomBytes(16), new Uint8Array()]
  const offer = await createSubprotocols({
    kind: 'join',
    version: WIRE_VERSION,
    peer,
    session,
    hello: none,
    metadata: none,
  })

  const upgrade = { Connection: 'Upgrade', Upgrade: 'websocket', 'Sec-WebSocket-Version': '13' }
  const key = {
    'Sec-WebSocket-Key': session.toString('base64'),
    'Sec-WebSocket-Protocol': offer.join(', '),
  }
  const [, socket] = await once(
    get(`${edge.url}/v1/topics/slow-reader`, { headers: { ...upgrade, ...key } }),
    'upgrade',
  )
  onTestFinished(() => socket.destroy())
  socket.pause()
  await expect.poll(() => topic.size).toBe(2)
  const sizeAfterSending = async () => {
    await topic.send(new Uint8Array(randomBytes(60_000))).catch(() => {})
    return topic.size
  }

  // The kernel buffers the first few megabytes. This timeout expires before the relay would remove
  // the socket merely for being silent.
  await expect.poll(sizeAfterSending, { timeout: 85_000, interval: 300 }).toBe(1)
})
