// Tests the always-on peer, both as a command in its own process and through `startPeer`.

import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { openDht } from '../../../client/dht/index.ts'
import { type KeepRequest, startPeer } from '../../../client/experimental/peer/index.ts'
import { hold } from '../../../client/features/connections/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { nodeStatus } from '../../../client/node.ts'
import {
  encodeFrame,
  toEndpointKey,
  tryDecodeFrame,
} from '../../../protocol/features/connections/frames.ts'
import { openNode, transportsOf } from '../../features/node/peers.ts'
import { TestRouter } from '../../features/node/router.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { PeerProcess } from './peer-process.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-peer-'))
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ICE_SERVERS: '[]' } })
})
afterAll(async () => {
  await edge?.stop()
  rmSync(directory, { recursive: true })
})

it('links to topic subscribers, resumes an accepted hosting request after being killed, and exits cleanly', async () => {
  using router = await TestRouter.start('pcp', 4_000)
  const [admin, room] = [await openNode(edge.url, { tcp: false }), newRoom()]
  const tasks = ['--topic', 'news', '--room', room, '--admin', admin.id]
  const args = [edge.url, ...tasks, '--directory', directory, '--gateway', router.gateway]
  await using first = new PeerProcess(args)
  const id = await first.prints(/ id (\w+)/)
  const members = await admin.room(room).ready
  await expect.poll(() => members.peers.length, { timeout: 60_000 }).toBe(1)
  const invitation = await (await openPrivateDocument(admin, 'notes').ready).members.invite('read')
  expect(await admin.channel('keep').request({ document: invitation }, { to: id })).toBe('accepted')
  await first.stop('SIGKILL')

  await using second = new PeerProcess(args)
  expect(await second.prints(/ id (\w+)/)).toBe(id)
  await second.prints(/document #waypost=[\w-]{43}: active/)
  await second.prints(/public port 4000 by pcp/)
  const subscriber = await openNode(edge.url)
  await openTopic(subscriber, 'news').ready
  await expect.poll(() => transportsOf(subscriber).length, { timeout: 60_000 }).toBe(1)
  expect(await second.stop()).toBe(0)
  expect(second.output).toMatch(/stopped\nended by itself\n$/)
  expect(second.output).not.toContain(invitation)
  expect(router.requests.at(-1)?.seconds).toBe(0)
})

it('reports an invalid option and exits with code 1', async () => {
  await using peer = new PeerProcess([edge.url, '--disk-mb', 'much'])
  expect(await peer.ended).toBe(1)
  expect(peer.output).toContain('--disk-mb must be a number above 0, not "much"')
})

it('serves content after its owner has left, respects its disk limit, and accepts requests only from admins', async () => {
  const [owner, stranger, room] = [await openNode(edge.url), await openNode(edge.url), newRoom()]
  const options = { identity: 'keeper', directory, rooms: [room], admins: [owner.id], diskMb: 0.5 }
  await using peer = await startPeer(edge.url, options)
  const stateOf = (cid: string) => peer.tasks.find(({ name }) => name === cid)
  const ask = async (from: typeof owner, request: KeepRequest) => {
    const { peers } = await from.room(room).ready.then(async (joined) => {
      await expect.poll(() => joined.peers.map(({ id }) => id)).toContain(peer.waypost.id)
      return joined
    })

    return from
      .channel('keep')
      .request(request, { to: peers.find(({ id }) => id === peer.waypost.id) ?? '' })
  }

  const bytes = randomBytes(300_000)
  const [small, large] = [
    await (await openDht(owner).ready).put(bytes),
    await (await openDht(owner).ready).put(randomBytes(300_000)),
  ]
  expect(await ask(stranger, { content: small })).toMatch(/not an admin/)
  expect(await ask(owner, { content: 'nonsense' })).toMatch(/^refused: expected/)
  expect(stateOf(small)).toBeUndefined()

  for (const content of [small, large]) {
    expect(await ask(owner, { content })).toBe('accepted')
  }

  await expect
    .poll(() => stateOf(small), { timeout: 60_000 })
    .toMatchObject({ state: 'active', bytes: 300_000 })
  await expect.poll(() => stateOf(large)?.problem).toContain('exceed the limit of 0.5 MB')
  await ask(owner, { content: large, keep: false })
  expect(stateOf(large)).toBeUndefined()

  await owner.close()
  await expect.poll(() => peer.tasks.every(({ state }) => state === 'active')).toBe(true)
  expect(bytes.equals(await (await openDht(await openNode(edge.url)).ready).get(small))).toBe(true)
})

it('stops hosting a document that outgrows the disk limit', async () => {
  const document = await openPrivateDocument(await openNode(edge.url), 'growing').ready
  const documents = [await document.members.invite('read')]
  await using peer = await startPeer(edge.url, {
    identity: 'small-disk',
    directory,
    documents,
    diskMb: 0.1,
  })

  await expect.poll(() => peer.tasks[0]?.state).toBe('active')
  document.doc.getText().insert(0, 'x'.repeat(200_000))
  await expect.poll(() => peer.tasks[0]?.problem).toContain('exceed the limit of 0.1 MB')
})

it.each([
  [true, 'record'],
  [false, 'closed'],
])(
  'with relay set to %s, forwarding a frame between two neighbours has the outcome %s',
  async (relay, outcome) => {
    const room = newRoom()
    await using peer = await startPeer(edge.url, {
      identity: 'relay',
      directory,
      rooms: [room],
      relay,
    })

    const [alice, bob] = [await openNode(edge.url), await openNode(edge.url)]
    const outcomes: string[] = []

    for (const each of [alice, bob]) {
      await each.room(room).ready
      await expect
        .poll(() => nodeStatus(peer.waypost).connections.map(({ peer }) => peer))
        .toContain(each.id)
      const link = await hold(peer.waypost, each.id)
      await expect.poll(() => link.state).toBe('up')
      getFeatureHost(each, 'connections').peers.onMessage((_, bytes) => {
        const frame = tryDecodeFrame(bytes)
        if (frame?.kind === 'forwarded') {
          outcomes.push(frame.content)
        }
      })
    }

    const to = toEndpointKey(getFeatureHost(bob, 'connections').self)
    const frame = encodeFrame({
      kind: 'forward',
      content: 'record',
      peer: to,
      bytes: Uint8Array.of(1),
    })
    await getFeatureHost(alice, 'connections').peers.send(
      getFeatureHost(peer.waypost, 'connections').self,
      frame,
    )
    await expect.poll(() => outcomes).toEqual([outcome])
  },
)
