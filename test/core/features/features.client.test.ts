// Tests how a feature attaches to a client. The feature needs only its name, because the core has
// no list of features.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Endpoint } from '../../../client/core/base/endpoint.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { getRoomAccess } from '../../../client/host/room-access.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

describe('a feature', () => {
  it('receives only the messages that are addressed to it by name', async () => {
    const [alice, bob] = (await openRoom(edge.url, [{}, {}])).clients as [
      ReadyWaypost,
      ReadyWaypost,
    ]
    const { peers, report } = getFeatureHost(bob, 'echo')
    peers.onMessage((from, bytes) => void peers.send(from, bytes).catch(report.failure('echoing')))
    const [echo, other] = [getFeatureHost(alice, 'echo'), getFeatureHost(alice, 'other')]
    const { id } = getFeatureHost(bob, 'echo').self
    const received: string[] = []
    echo.peers.onMessage((from, bytes) => void received.push(`echo ${from.id === id} ${bytes}`))
    other.peers.onMessage(() => void received.push('other'))
    const connected = new Promise((resolve) => echo.peers.onChange(resolve))
    expect(await connected).toMatchObject({ id })
    // Bob does not have this feature, so nothing happens.
    await other.peers.send(id, Uint8Array.of(1))
    await echo.peers.send(id, Uint8Array.of(2, 3))
    await expect.poll(() => received).toEqual(['echo true 2,3'])
  })

  it('cannot sign a request for a pass', async () => {
    const { self } = getFeatureHost(await openClient(edge.url), 'echo')
    await expect(self.key.sign(CONTEXTS.pass, Uint8Array.of(1))).rejects.toThrow(RangeError)
    expect(self).not.toHaveProperty('sessionSecret')
  })

  it('learns nothing about a later room through a closed one of the same name', async () => {
    const [alice, bob] = [await openClient(edge.url), await openClient(edge.url)]
    const name = newRoom()
    const closed = await alice.room(name).ready
    await closed.close()

    const options = { password: 'only for the later room' }
    const [later] = await Promise.all([
      alice.room(name, options).ready,
      bob.room(name, options).ready,
    ])
    const laterAccess = getRoomAccess(later, 'test')
    await expect.poll(() => laterAccess.members).toHaveLength(1)
    const member = laterAccess.members[0] as Endpoint

    const closedAccess = getRoomAccess(closed, 'test')
    expect([laterAccess.password, closedAccess.password]).toEqual([options.password, undefined])
    expect([laterAccess.isCutOff(member), closedAccess.isCutOff(member)]).toEqual([false, true])
  })

  it('has one host per client, which is shut down when the client closes', async () => {
    const waypost = await openClient(edge.url)
    const { signal } = getFeatureHost(waypost, 'echo')
    expect(getFeatureHost(waypost, 'echo').signal).toBe(signal)
    expect(signal.aborted).toBe(false)
    await waypost.close()
    expect(await codeOf(Promise.reject(signal.reason))).toBe('closed')
  })
})
