// Tests a room member that does not use our client.

import WebSocketOfParty from 'partysocket/ws'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import {
  CLOSE_RECONNECTING,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { decode, encode } from '../../../protocol/core/wire/frames.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

describe('an unmodified partysocket', () => {
  it('can join a room as a visible member, exchange keep-alive pings, and reconnect as the same member', async () => {
    const name = newRoom()
    const waypost = await openClient(edge.url)
    const room = await waypost.room(name).ready
    const heard: unknown[] = []
    const seen: string[] = []
    room.channel('chat').on('message', (message) => heard.push(message))
    room.on('join', ({ id }) => seen.push(`join ${id}`))
    room.on('leave', ({ id }) => seen.push(`leave ${id}`))

    const peer = crypto.getRandomValues(new Uint8Array(32))
    const session = crypto.getRandomValues(new Uint8Array(16))
    const hello = {
      kind: 'join',
      version: WIRE_VERSION,
      peer,
      session,
      hello: new Uint8Array(),
      metadata: new Uint8Array(),
    } as const

    const url = `${edge.url.replace('http', 'ws')}/v1/rooms/${encodeURIComponent(name)}?network=default`
    const socket = new WebSocketOfParty(url, await createSubprotocols(hello), {
      minReconnectionDelay: 50,
    })
    socket.binaryType = 'arraybuffer'
    const kinds: string[] = []
    const texts: unknown[] = []
    socket.onmessage = ({ data }: MessageEvent<unknown>) => {
      if (!(data instanceof ArrayBuffer)) {
        texts.push(data)
      } else {
        for (const frame of splitFrames(new Uint8Array(data))) {
          kinds.push(decode(frame).kind)
        }
      }
    }

    try {
      await expect.poll(() => kinds.slice(0, 2)).toEqual(['welcome', 'roster'])
      const joined = `join ${peerIdText(peer)}`
      await expect.poll(() => seen).toEqual([joined])

      socket.send(KEEP_ALIVE_PING)
      await expect.poll(() => texts).toEqual([KEEP_ALIVE_PONG])

      // Without credentials, it takes no part in broadcasts.
      socket.send(encode({ kind: 'broadcast', address: 0, payload: utf8('hello') }))
      await expect.poll(() => reportOf(waypost).drops['not-a-member']).toBe(1)
      expect(heard).toEqual([])

      // By default, partysocket closes with the code 1000, which would be a leave.
      socket.reconnect(CLOSE_RECONNECTING)
      await expect.poll(() => kinds.filter((kind) => kind === 'welcome').length).toBe(2)
      await expect.poll(() => room.peers[0]?.state).toBe('connected')
      expect(seen).toEqual([joined])
    } finally {
      socket.close()
    }

    await expect.poll(() => room.peers.length).toBe(0)
  })
})
