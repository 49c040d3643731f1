// A topic's messages also travel over its mesh. On a closed edge, the mesh must therefore accept
// only subscribers that the edge has admitted.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { FeatureStatus } from '../../client/core/base/status-report.ts'
import { getFeatureHost } from '../../client/core/host/feature-registry.ts'
import { connect } from '../../client/node.ts'
import type { Access } from '../../client/server/index.ts'
import { openTopic } from '../../client/topics/index.ts'
import { Neighbours } from '../../client/topics/neighbours.ts'
import { encodeFrame, tryDecodeFrame } from '../../protocol/connections/frames.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { GROUP_BYTES } from '../../protocol/topics/frames.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { TOKEN_SECRET, withAccess } from '../support/tokens.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

async function enterLobby(access: Access) {
  const waypost = await connect(edge.url, { iceServers: [], webrtc: false, ...withAccess(access) })
  onTestFinished(() => waypost.close())
  await waypost.join('lobby')

  return waypost
}

it('refuses a peer as a mesh neighbour if it shares a room with a subscriber but may not open the topic', async () => {
  const [ada, bob, eve] = [
    await enterLobby({}),
    await enterLobby({}),
    await enterLobby({ rooms: ['lobby'] }),
  ]

  await Promise.all([ada, bob].map((waypost) => openTopic(waypost, 'plans')))
  await expect
    .poll(() => (ada.status().report as FeatureStatus).connections?.overlays[0]?.neighbours)
    .toBe(1)
  await expect
    .poll(() => eve.status().links.find(({ peer }) => peer === ada.id)?.via)
    .toBe('direct')

  const host = getFeatureHost(eve, 'connections')
  const answers: string[] = []
  host.peers.onMessage((_, bytes) => {
    const frame = tryDecodeFrame(bytes)
    if (frame?.kind === 'topology') {
      answers.push(frame.message.kind)
    }
  })

  // Eve knows only the topic's name. Frames identify an overlay by the FNV-1a hash of its name.
  const overlay =
    utf8('topics//plans').reduce(
      (hash, byte) => Math.imul(hash ^ byte, 0x0100_0193),
      0x811c_9dc5,
    ) >>> 0

  const message = { kind: 'graft', slot: 'random', isUnderconnected: true } as const
  await host.peers.send(
    getFeatureHost(ada, 'connections').self.id,
    encodeFrame({ kind: 'topology', overlay, message }),
  )
  await expect.poll(() => answers[0]).toBeDefined()
  expect(answers[0]).toBe('prune')
})

it("leaves the old key's mesh if the edge's key changes while a subscriber is joining it", async () => {
  const waypost = await enterLobby({})
  const { signal: closed, report } = getFeatureHost(waypost, 'topics')
  const ports = { waypost, name: 'plans', closed, report, dispatch() {}, requestGroups() {} }
  const neighbours = new Neighbours(ports)
  const welcome = (edgeKey: Uint8Array) =>
    neighbours.onRelayFrame({ kind: 'welcome', nowMs: 0, node: '', edgeKey, pass: '' })
  const [oldKey, newKey] = [Uint8Array.of(1), Uint8Array.of(2)]
  const group = '01'.repeat(GROUP_BYTES)

  welcome(oldKey)
  neighbours.onRelayFrame({ kind: 'size', size: 2 })
  neighbours.onRelayFrame({ kind: 'groups', home: group, temporary: group })
  welcome(newKey)

  await expect
    .poll(() => (waypost.status().report as FeatureStatus).connections?.overlays)
    .toMatchObject([{ name: `plans/${toBase64url(newKey)}` }])
})
