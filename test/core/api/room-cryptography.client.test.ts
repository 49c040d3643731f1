// Tests the handshake in a room's join, and that a room counts the failures of its cryptography.
// The tests of the public API are in test/contract/rooms.

import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { getClient } from '../../../client/core/client.ts'
import type { Waypost } from '../../../client/index.ts'
import { FrameCipher } from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import { readHandshakeType } from '../../../protocol/core/session/handshake/layout.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients.ts'
import { LocalEdge } from '../../support/local-edge.ts'
import { NodeMember } from '../../support/node-member.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(() => edge.stop())

describe('joining a room', () => {
  it('sends the first handshake message with the join, and repeats it if no member answers', async () => {
    const name = newRoom()
    const member = await NodeMember.join(edge.url, name)
    await member.next('roster')
    await (await openClient(edge.url)).join(name)
    const { hello } = await member.next('joined')
    expect(readHandshakeType(hello)).toBe('m1')
    expect((await member.next('relay')).payload).toEqual(hello)
  })
})

describe('a failure of cryptography is counted', () => {
  const BROKEN = new Error('WebCrypto is broken')
  const COUNTED = { last: String(BROKEN) }
  const failuresOf = (waypost: Waypost) => getClient(waypost).parts.failures.counts ?? {}

  afterEach(() => vi.restoreAllMocks())

  it('if it affects the handshake message in a join', async () => {
    const ada = await openClient(edge.url)
    vi.spyOn(getClient(ada).parts.suite.kem, 'keyPair').mockRejectedValueOnce(BROKEN)

    await ada.join(newRoom())

    expect(failuresOf(ada)).toMatchObject({ 'starting a handshake': COUNTED })
  })

  it('if it affects the announcement of a room key', async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}, {}])
    vi.spyOn(FrameCipher.prototype, 'signRecord').mockRejectedValue(BROKEN)

    await rooms[2]!.close()

    await expect
      .poll(() => clients.map((waypost) => failuresOf(waypost)['announcing a room key']))
      .toContainEqual(expect.objectContaining(COUNTED))
  })

  it('if it affects a message for the log', async () => {
    const people = Array.from({ length: SMALL_ROOM_PEERS_MAX + 1 }, () => ({}))
    const { clients, rooms, name } = await openRoom(edge.url, people)
    const { keys } = getClient(clients[0]!).rooms.views.get(name)!
    const seal = keys.seal.bind(keys)
    vi.spyOn(keys, 'seal').mockImplementation((content, options) =>
      content.kind === 'reliable' ? Promise.reject(BROKEN) : seal(content, options),
    )

    const sending = rooms[0]!.channel('chat').send('Hello', { timeoutMs: 100 })

    expect(await codeOf(sending)).toBe('timeout')
    expect(failuresOf(clients[0]!)).toMatchObject({ 'encrypting a message': COUNTED })
  })
})
