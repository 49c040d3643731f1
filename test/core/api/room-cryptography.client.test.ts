// Tests the card in a room's join, and that a room counts the failures of its cryptography.
// The tests of the public API are in test/contract/rooms.

import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import type { ReadyWaypost } from '../../../client/index.ts'
import { getClient } from '../../../client/runtime/client.ts'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import { LINK_FRAME } from '../../../protocol/core/link/frames.ts'
import { newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { NodeMember } from '../../support/clients/node-member.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it('sends its card with the join, and repeats it if no member answers', async () => {
  const name = newRoom()
  const member = await NodeMember.join(edge.url, name)
  await member.next('roster')
  await (await openClient(edge.url)).room(name).ready

  const { hello } = await member.next('member')
  expect(t.decode(LINK_FRAME, hello)).toMatchObject({ kind: 'card', wants: 'both' })
  expect((await member.next('relay')).payload).toEqual(hello)
})

describe('a failure of cryptography', () => {
  const BROKEN = new Error('WebCrypto is broken')
  const COUNTED = { last: String(BROKEN) }
  const failuresOf = (waypost: ReadyWaypost) => getClient(waypost).parts.failures.counts ?? {}

  afterEach(() => vi.restoreAllMocks())

  it('fails a join that cannot make its card, but not the next one', async () => {
    const ada = await openClient(edge.url)
    vi.spyOn(getClient(ada).parts.suite.kem, 'keyPair').mockRejectedValueOnce(BROKEN)

    await expect(ada.room(newRoom()).ready).rejects.toThrow(BROKEN)
    await ada.room(newRoom()).ready
  })

  it('is counted if it affects a pair key, which is then made again', async () => {
    const name = newRoom()
    const [ada, bob] = [await openClient(edge.url), await openClient(edge.url)]
    const room = await ada.room(name).ready
    vi.spyOn(getClient(ada).parts.suite.kem, 'encapsulate').mockRejectedValueOnce(BROKEN)

    await bob.room(name).ready
    await room.channel('chat').send('Hello', { to: bob.id })

    expect(failuresOf(ada)).toMatchObject({ encrypting: COUNTED })
  })

  it('rejects the broadcast that it affects, and the next one still arrives', async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}])
    const received: unknown[] = []
    rooms[1]!.channel('chat').on('message', (text) => void received.push(text))

    const { connectionKey } = getClient(clients[0]!).parts.identity
    await rooms[0]!.channel('chat').send('first')
    vi.spyOn(connectionKey, 'sign').mockRejectedValueOnce(BROKEN)

    await expect(rooms[0]!.channel('chat').send('second')).rejects.toThrow(BROKEN)
    await rooms[0]!.channel('chat').send('third')
    await expect.poll(() => received, { timeout: 10_000 }).toEqual(['first', 'third'])
  })
})
