// Some features offer peers the same services over links that the edge offers. On a closed edge,
// these features must ignore peers that lack the required right.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { meet } from '../../../client/host/meet.ts'
import { openStream } from '../../../client/host/open-stream.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const RIGHT_OF_FEATURE = {
  dht: 'dht',
  mesh: 'dht',
  'peer-exchange': 'dht',
  private: 'mail',
} as const

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

it.each([
  ['a room of the application', (waypost: ReadyWaypost, name: string) => waypost.room(name).ready],
  [
    'a hidden room',
    (waypost: ReadyWaypost, name: string) =>
      meet(getFeatureHost(waypost, 'test'), `waypost/group/${name}`).wait(),
  ],
])(
  'features ignore the messages and streams of a peer that lacks the required right and is linked through %s',
  async (_, join) => {
    const name = newRoom()
    const victim = await openClient(edge.url, withAccess({}))
    const senders = {
      dht: await openClient(edge.url, withAccess({ rights: ['join', 'dht'] })),
      mail: await openClient(edge.url, withAccess({ rights: ['join', 'mail'] })),
    }
    await (await openDht(victim).ready).put(new Uint8Array(1))
    await openPrivateRoutes(victim).ready

    for (const waypost of [victim, senders.dht, senders.mail]) {
      await join(waypost, name)
    }

    for (const [feature, right] of Object.entries(RIGHT_OF_FEATURE)) {
      const received = new Set<string>()
      getFeatureHost(victim, feature).peers.onMessage((from) =>
        received.add(`message of ${from.id}`),
      )
      getFeatureHost(victim, feature).peers.onStream((_, from) =>
        received.add(`stream of ${from.id}`),
      )

      for (const sender of [senders[right === 'dht' ? 'mail' : 'dht'], senders[right]]) {
        const host = getFeatureHost(sender, feature)
        await host.peers.send(getFeatureHost(victim, feature).self.id, Uint8Array.of(255), {
          waitsForKeys: true,
        })
        openStream(host, getFeatureHost(victim, feature).self.id)
          .writable.getWriter()
          .write(Uint8Array.of(255))
          .catch(() => {})
      }

      const { id } = senders[right]
      await expect.poll(() => received.has(`stream of ${id}`)).toBe(true)
      expect([feature, ...received]).toEqual([feature, `message of ${id}`, `stream of ${id}`])
    }
  },
)
