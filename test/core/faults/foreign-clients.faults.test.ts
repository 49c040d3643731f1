// Tests third-party clients over a real socket. The wire protocol is documented, so any WebSocket
// client can be a member. This file uses Node’s own client and an unmodified partysocket.

import { WebSocket as PartyWebSocket } from 'partysocket'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { NodeMember, newJoin, roomUrl, type SocketLike } from '../../support/clients/node-member.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
const members: NodeMember[] = []

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(async () => {
  for (const { socket } of members) {
    socket.close()
  }

  await edge?.stop()
})

function member(socket: SocketLike): NodeMember {
  const made = new NodeMember(socket)
  members.push(made)
  return made
}

describe('an unmodified partysocket', () => {
  const party = async (room: string) =>
    member(
      new PartyWebSocket(roomUrl(edge.url, room), await createSubprotocols(newJoin()), {
        minReconnectionDelay: 100,
        maxReconnectionDelay: 500,
      }) as unknown as SocketLike,
    )

  it('joins a room, exchanges messages, and leaves', async () => {
    const alice = await party('party')
    await alice.next('welcome')
    const bob = member(
      new WebSocket(roomUrl(edge.url, 'party'), await createSubprotocols(newJoin())),
    )
    const { address } = await bob.next('welcome')
    expect((await bob.next('roster')).members.length).toBe(1)
    const { member: joined } = await alice.next('member')
    expect(joined.address).toBe(address)
    alice.send({ kind: 'relay', address, payload: utf8('hello') })
    const heard = await bob.next('relay')
    expect(heard.payload).toEqual(utf8('hello'))
    bob.send({ kind: 'broadcast', address: 0, payload: utf8('hello all') })
    expect((await alice.next('broadcast')).payload).toEqual(utf8('hello all'))
    alice.socket.close(1000)
    expect((await bob.next('member')).member).toMatchObject({
      address: heard.address,
      state: 'closed',
    })
  })

  it('rejoins by itself after the edge was killed and restarted', async () => {
    const alice = await party('killed')
    await alice.next('welcome')
    await edge.kill()
    await edge.up()
    await alice.next('welcome')
    const bob = member(
      new WebSocket(roomUrl(edge.url, 'killed'), await createSubprotocols(newJoin())),
    )
    await bob.next('welcome')
    expect((await bob.next('roster')).members.length).toBe(1)
  })
})

describe('a WebSocket that validates handshakes like a browser', () => {
  it.each([
    ['with another version', ['waypost.2'], { code: 4007, reason: 'version-mismatch' }],
    ['without any subprotocol', [], { code: 4007, reason: 'version-mismatch' }],
    ['without a hello', [SUBPROTOCOL], { code: 4010, reason: 'bad-request' }],
  ] as const)('receives the reason for its refusal (client %s)', async (_, protocols, close) => {
    const refused = member(new WebSocket(roomUrl(edge.url, 'refused'), [...protocols]))
    expect(await refused.next('refusal')).toMatchObject({ code: close.reason })
    expect(await refused.closed()).toEqual(close)
  })
})
