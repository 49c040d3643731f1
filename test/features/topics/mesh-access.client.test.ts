// A topic's messages also travel over its mesh. On a closed edge, the mesh must therefore accept
// only subscribers that the edge has admitted.

import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import type { FeatureStatus } from '../../../client/core/base/status-report.ts'
import { type Access, createToken } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { Neighbours } from '../../../client/features/topics/neighbours.ts'
import { RelaySocket } from '../../../client/features/topics/relay-socket.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { encodeFrame, tryDecodeFrame } from '../../../protocol/features/connections/frames.ts'
import { GROUP_BYTES, type TopicFrame } from '../../../protocol/features/topics/frames.ts'
import { connectInNode, type NodeOptions } from '../../support/clients/node-client.ts'
import { reportOf } from '../../support/clients/report.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { deviceDirectory, secretOf } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 3_000 } })
})
afterAll(() => edge.stop())

async function connectWith(options: NodeOptions) {
  const waypost = await connectInNode(edge.url, { iceServers: [], webrtc: false, ...options })
  onTestFinished(() => waypost.close())

  return waypost
}

async function enterLobby(access: Access) {
  const waypost = await connectWith(withAccess(access))
  await waypost.room('lobby').ready

  return waypost
}

it('refuses a peer as a mesh neighbour if it shares a room with a subscriber but may not open the topic', async () => {
  const [ada, bob, eve] = [
    await enterLobby({}),
    await enterLobby({}),
    await enterLobby({ rooms: ['lobby'] }),
  ]

  await Promise.all([ada, bob].map((waypost) => openTopic(waypost, 'plans').ready))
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

it("leaves the old key's mesh if the edge's key changes while it is joining", async () => {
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

/** A lease lasts as long as its token, so these make the clients renew every few seconds. */
const SHORT_TOKENS = {
  token: () => createToken(TOKEN_SECRET, { expiresAt: new Date(Date.now() + 4_000) }),
}

/** A modified subscriber that asks its neighbours for every message, and outlives its socket. */
async function eavesdropper(topic: string, options: NodeOptions = SHORT_TOKENS) {
  const host = getFeatureHost(await connectWith(options), 'topics')
  const received: TopicFrame[] = []
  let permits: TopicFrame[] = []

  const neighbours = new Neighbours({
    waypost: host.waypost,
    name: `topics//${topic}`,
    closed: host.signal,
    dispatch: (input) => received.push(...(input.kind === 'frames' ? input.frames : [])),
    requestGroups: () => {},
    report: host.report,
  })

  const relay = new RelaySocket(host, topic, '', {
    onFrames(frames) {
      for (const frame of frames) {
        neighbours.onRelayFrame(frame)
        permits = frame.kind === 'permit' ? [frame] : permits
      }
    },
    onLost: () => {},
    onEnd: () => {},
  })
  relay.start()

  return {
    relay,
    neighbours,
    countMessages: () => received.filter((frame) => 'message' in frame).length,
    getPermits: () => permits,
    askForMessages(shownPermits = permits) {
      const mode = { kind: 'mode', wantsBodies: true, isForwarder: true } as const
      for (const { connectionId } of neighbours.endpoints) {
        neighbours.send(connectionId, [...shownPermits, mode], undefined)
      }
    },
  }
}

it('stops giving messages to a neighbour that the relay no longer admits', async () => {
  const topic = await openTopic(await connectWith(SHORT_TOKENS), 'news').ready
  const eve = await eavesdropper('news')

  async function canEveRead(): Promise<boolean> {
    const before = eve.countMessages()
    eve.askForMessages()
    await topic.send('secret')
    await sleep(300)

    return eve.countMessages() > before
  }

  await expect.poll(canEveRead, { timeout: 15_000 }).toBe(true)

  eve.relay.close()
  await expect.poll(canEveRead, { timeout: 12_000 }).toBe(false)
  expect(eve.neighbours.endpoints).toHaveLength(1)
})

it("does not let a device borrow the permit of its user's other device", async () => {
  const adasDevice = (number: number) => ({
    ...withAccess({ userId: 'ada' }),
    identity: { name: 'ada', secret: () => secretOf('ada') },
    directory: deviceDirectory(number),
  })

  const bob = await connectWith(withAccess({}))
  const topic = await openTopic(bob, 'diary').ready
  const owner = await eavesdropper('diary', adasDevice(1))
  const thief = await eavesdropper('diary', adasDevice(2))

  /** Bob either rejects the permit or sends the message. Returns undefined until he has done so. */
  async function tryToRead(permits: TopicFrame[]) {
    thief.askForMessages(permits)
    await topic.send('secret')

    if (thief.countMessages() > 0) {
      return 'read'
    }

    return reportOf(bob).drops['not-allowed'] === undefined ? undefined : 'refused'
  }

  const patiently = { timeout: 10_000, interval: 250 }
  await expect.poll(() => tryToRead(owner.getPermits()), patiently).toBe('refused')
  await expect.poll(() => tryToRead(thief.getPermits()), patiently).toBe('read')
})
