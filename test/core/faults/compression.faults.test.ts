// The edge must not accept WebSocket compression. Links carry ciphertext, and compressing it cost
// the browser and the room three times as much as relaying it. The test connects to workerd
// directly, because a proxy in front of workerd could negotiate compression by itself.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type Server, serve } from '../../../bench/server.ts'
import { SUBPROTOCOL, WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'

let edge: Server
beforeAll(async () => {
  edge = await serve('ours')
})
afterAll(() => edge.stop())

/**
 * Sends an upgrade request that offers the same extensions as Chromium, and returns the status line
 * and headers of the response.
 */
async function answerTo(protocols: readonly string[]): Promise<string> {
  const tcp = connect({ host: '127.0.0.1', port: edge.port })
  tcp.write(
    [
      'GET /v1/rooms/plain HTTP/1.1',
      'Host: edge.example',
      'Upgrade: websocket',
      'Connection: Upgrade',
      `Sec-WebSocket-Key: ${randomBytes(16).toString('base64')}`,
      'Sec-WebSocket-Version: 13',
      'Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits',
      `Sec-WebSocket-Protocol: ${protocols.join(', ')}`,
      '\r\n',
    ].join('\r\n'),
  )

  const [head] = await once(tcp, 'data')
  tcp.destroy()
  return String(head).split('\r\n\r\n')[0] as string
}

describe('a WebSocket', () => {
  it('is not compressed, whether the room accepts or refuses it', async () => {
    const join = {
      kind: 'join',
      version: WIRE_VERSION,
      peer: randomBytes(32),
      session: randomBytes(8),
      hello: new Uint8Array(),
      metadata: new Uint8Array(),
    } as const

    for (const protocols of [await createSubprotocols(join), [SUBPROTOCOL]]) {
      const head = await answerTo(protocols)
      expect(head).toMatch(/^HTTP\/1\.1 101 /)
      expect(head).toContain(`Sec-WebSocket-Protocol: ${SUBPROTOCOL}`)
      expect(head).not.toMatch(/^Sec-WebSocket-Extensions/im)
    }
  })
})
