// Peer-to-peer sync must not let a peer do anything that the edge would forbid. The peers have
// direct links, and reach the edge through a proxy that the tests switch off.

import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import {
  getAwareness,
  openDocument,
  openPrivateDocument,
  type RoomDocument,
  type SharedDocument,
} from '../../../../client/features/documents/index.ts'
import { LiveFrames } from '../../../../client/features/documents/peers/live-frames.ts'
import { type Access, createToken } from '../../../../client/features/server/index.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import { getConnectivity } from '../../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { DOCUMENT_SCOPE } from '../../../../protocol/core/access/access.ts'
import { WaypostError } from '../../../../protocol/core/base/errors.ts'
import { cheapenPasswords } from '../../../support/clients/cheap-passwords.ts'
import { closeDiscarding, newRoom } from '../../../support/clients/clients.ts'
import { connectInNode, type NodeOptions } from '../../../support/clients/node-client.ts'
import { peeringOf } from '../../../support/clients/peering.ts'
import { TOKEN_SECRET, withAccess } from '../../../support/clients/tokens.ts'
import { FlakyProxy } from '../../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { body, shows, synced, text } from '../helpers.ts'

cheapenPasswords()

const password = 'correct horse'
let edges: Record<'open' | 'closed', LocalEdge>

beforeAll(async () => {
  const [open, closed] = await Promise.all([
    LocalEdge.start(),
    LocalEdge.start({ vars: { TOKEN_SECRET } }),
  ])
  edges = { open, closed }
})
afterAll(() => Promise.all(Object.values(edges).map((edge) => edge.stop())))

// These clients ignore it when the edge mutes them, as a modified one would.
beforeEach(() => {
  const { receive } = LiveFrames.prototype
  LiveFrames.prototype.receive = function (frame) {
    if (frame.kind !== 'muted') {
      receive.call(this, frame)
    }
  }

  return () => {
    LiveFrames.prototype.receive = receive
  }
})

/** A client that cannot save its edits takes nine seconds to close, so the next test goes ahead. */
const closings: Promise<unknown>[] = []
afterAll(() => Promise.all(closings))

/**
 * Connects peers that share a room of the application, and resolves when each has a direct link to
 * all others.
 */
async function classroom<const Users extends NodeOptions[]>(edge: LocalEdge, ...users: Users) {
  const proxy = await FlakyProxy.before(Number(new URL(edge.url).port))
  const name = newRoom()
  const peers: ReadyWaypost[] = []
  onTestFinished(() => {
    closings.push(Promise.all(peers.map(closeDiscarding)).finally(() => proxy.close()))
  })

  for (const options of users) {
    const peer = await connectInNode(proxy.url, { iceServers: [], webrtc: false, ...options })
    peers.push(peer)
    await peer.room(name).ready
  }

  const direct = (peer: ReadyWaypost) =>
    peer.status().links.filter(({ via }) => via === 'direct').length
  await expect.poll(() => peers.map(direct)).toEqual(peers.map(() => peers.length - 1))
  return { proxy, name, peers: peers as { [Index in keyof Users]: ReadyWaypost } }
}

function seesInDocumentRoom(peer: ReadyWaypost, other: ReadyWaypost): boolean {
  return [...peeringOf(peer).connections].some(
    ({ name, members }) =>
      name.startsWith(DOCUMENT_SCOPE) && members.some(({ id }) => id === other.id),
  )
}

/** Resolves once each of these peers has seen the others in the hidden room of the document. */
async function meeting(...peers: ReadyWaypost[]): Promise<void> {
  const seesAll = (peer: ReadyWaypost) =>
    peers.every((other) => other.id === peer.id || seesInDocumentRoom(peer, other))
  await vi.waitUntil(() => peers.every(seesAll), 20_000)
}

/** Opens the document of a second room, which has a password, and waits for the peers in it. */
async function openInRoom<Peers extends ReadyWaypost[]>(name: string, ...peers: Peers) {
  const documents: RoomDocument[] = []
  for (const peer of peers) {
    documents.push(await openDocument(peer.room(`${name}-board`, { password })).ready)
  }

  for (const { room } of documents) {
    await expect.poll(() => room.peers).toHaveLength(peers.length - 1)
  }

  return documents as { [Index in keyof Peers]: RoomDocument }
}

const users = (document: SharedDocument) =>
  [...getAwareness(document).getStates().values()].flatMap(({ user }) => user ?? [])

async function loseEdge(proxy: FlakyProxy, ...documents: SharedDocument[]): Promise<void> {
  await Promise.all(documents.map(synced))
  proxy.refuse()
  await expect.poll(() => documents.some((document) => document.state === 'online')).toBe(false)
}

/**
 * Makes two peers edit in turn. Links preserve message order, so once the last edit is visible, all
 * earlier messages have been handled.
 */
async function takeTurns(first: SharedDocument, second: SharedDocument, watcher: SharedDocument) {
  body(first).insert(0, '2')
  await expect
    .poll(() => [text(second), text(watcher)].every((each) => each.includes('2')))
    .toBe(true)
  body(second).insert(0, '1')
  await expect
    .poll(() => [text(first), text(watcher)].every((each) => each.includes('1')))
    .toBe(true)
}

it('peers ignore edits sent without the `send` right, and presence sent without the `presence` right', async () => {
  const { proxy, name, peers } = await classroom(
    edges.closed,
    withAccess({}),
    withAccess({ rights: ['join', 'presence'] }),
    withAccess({ rights: ['join', 'send'] }),
  )

  const [teacher, pupil, author] = await openInRoom(name, ...peers)
  body(pupil).insert(0, 'before ')
  getAwareness(author).setLocalStateField('user', 'author')
  await loseEdge(proxy, teacher, pupil, author)
  body(pupil).insert(0, 'after ')
  getAwareness(pupil).setLocalStateField('user', 'pupil')
  await expect.poll(() => users(teacher)).toContain('pupil')
  await takeTurns(teacher, author, pupil)
  expect([text(teacher), text(author), users(teacher)]).toEqual(['12', '12', ['pupil']])
})

it('on a closed edge, peers ignore a writer that hides its token rights by not joining the room of the document', async () => {
  const { proxy, name, peers } = await classroom(
    edges.closed,
    withAccess({}),
    withAccess({}),
    withAccess({ rights: ['join'] }),
  )

  const met = meeting(peers[0], peers[1])
  const host = getFeatureHost(peers[2], 'documents')
  vi.spyOn(getConnectivity(host), 'canConnect', 'get').mockReturnValue(false)
  vi.spyOn(host.edge, 'checksAccess', 'get').mockReturnValue(false)
  const sent = vi.spyOn(host.peers, 'send')
  const teacher = await openPrivateDocument(peers[0], name).ready
  const author = await openPrivateDocument(peers[1], await teacher.members.invite('write')).ready
  const pupil = await openPrivateDocument(peers[2], await teacher.members.invite('write')).ready
  await met
  body(pupil).insert(0, 'NO ')
  await loseEdge(proxy, teacher, author, pupil)
  await expect.poll(() => sent.mock.calls.length).toBeGreaterThan(1)
  await Promise.all(sent.mock.results.map(({ value }) => value))
  await takeTurns(teacher, author, teacher)
  expect([text(teacher), text(pupil)]).toEqual(['12', 'NO '])
})

it('peers enforce a token that makes one document read-only, and stop syncing with a member whose token no longer covers it', async () => {
  let isRevoked = false
  const restricted = (accessTo: (document: string) => Access) => ({
    token: (_room?: string, document?: string) =>
      createToken(TOKEN_SECRET, document ? accessTo(document) : {}),
  })
  const edge = await LocalEdge.start({ vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 2_000 } })
  onTestFinished(() => edge.stop())
  const { proxy, name, peers } = await classroom(
    edge,
    withAccess({}),
    withAccess({}),
    restricted((id) => ({ readOnly: [id] })),
    restricted((id) => ({
      documents: isRevoked ? [] : [id],
      expiresAt: new Date(Date.now() + 2_000),
    })),
  )

  const met = meeting(...peers)
  const teacher = await openPrivateDocument(peers[0], name).ready
  const open = async (peer: ReadyWaypost) =>
    openPrivateDocument(peer, await teacher.members.invite('write')).ready
  const [author, reader, revoked] = await Promise.all([
    open(peers[1]),
    open(peers[2]),
    open(peers[3]),
  ])

  await met
  isRevoked = true
  await expect.poll(() => revoked.error?.code).toBe('not-allowed')
  await expect
    .poll(() => peers.slice(0, 3).some((peer) => seesInDocumentRoom(peer, peers[3])))
    .toBe(false)
  await loseEdge(proxy, teacher, author, reader)
  body(reader).insert(0, 'READER ')
  body(revoked).insert(0, 'REVOKED ')
  await takeTurns(teacher, author, reader)
  expect([text(teacher), text(revoked)]).toEqual(['12', 'REVOKED '])
})

it("a room's document syncs between its members, and sends nothing to a linked stranger", async () => {
  const { proxy, name, peers } = await classroom(edges.open, {}, {}, {})
  const overheard = vi.fn()
  getFeatureHost(peers[2], 'documents').peers.onMessage(overheard)
  const [ada, bob] = await openInRoom(name, peers[0], peers[1])
  await loseEdge(proxy, ada, bob)
  await takeTurns(ada, bob, bob)
  await shows(ada, '12')
  expect(overheard).not.toHaveBeenCalled()
})

it('an edit that a full link has refused is sent again once the link has room', async () => {
  const { proxy, name, peers } = await classroom(edges.open, {}, {})
  const [ada, bob] = peers
  const [adas, bobs] = await openInRoom(name, ada, bob)
  await loseEdge(proxy, adas, bobs)
  body(adas).insert(0, 'one')
  await shows(bobs, 'one')

  const send = vi.spyOn(getFeatureHost(ada, 'documents').peers, 'send')
  send.mockRejectedValue(new WaypostError('queue-full', 'too many messages are waiting'))
  body(adas).insert(3, ' two')
  await expect.poll(() => send.mock.calls.length).toBeGreaterThan(0)
  send.mockRestore()

  body(adas).insert(7, ' three')
  await shows(bobs, 'one two three')
})
