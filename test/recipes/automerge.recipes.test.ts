// Tests the Automerge adapter against a real edge: with Automerge's own acceptance suite, and with
// hostile peers, outages and large documents.

import { createHash, randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { cbor, generateAutomergeUrl, type Message, Repo } from '@automerge/automerge-repo'
import { runNetworkAdapterTests } from '@automerge/automerge-repo/helpers/tests/network-adapter-tests.js'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { WaypostError } from '../../client/index.ts'
import { newRoom, openClient, openRoom } from '../support/clients/clients.ts'
import type { NodeOptions } from '../support/clients/relay-client.ts'
import { TOKEN_SECRET, withAccess } from '../support/clients/tokens.ts'
import { FlakyProxy } from '../support/network/flaky-proxy.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { onlyFor } from './generated/automerge/share-config.ts'
import { peerIdOf, WaypostAdapter } from './generated/automerge/waypost-adapter.ts'

type Doc = Record<string, unknown>
type Member = Awaited<ReturnType<typeof enter>>

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

async function enter(name: string, url = edge.url, options?: NodeOptions) {
  const waypost = await openClient(url, options)
  const room = await waypost.room(name).ready
  const errors: Error[] = []
  const adapter = new WaypostAdapter(room, { onError: (error) => void errors.push(error) })
  const repo = new Repo({ peerId: peerIdOf(waypost), network: [adapter] })

  return { waypost, room, channel: room.channel('automerge'), adapter, repo, errors }
}

/** Creates a document in the first repo, and opens it in the second. */
async function share(from: Member, to: Member) {
  const handle = from.repo.create<Doc>({ title: 'Notes' })
  const copy = await to.repo.find<Doc>(handle.url)
  const edit = () => {
    handle.change((doc) => Object.assign(doc, { first: 1 }))
    copy.change((doc) => Object.assign(doc, { second: 2 }))
  }
  const merged = { title: 'Notes', first: 1, second: 2 }
  const merges = () => expect.poll(() => [handle.doc(), copy.doc()]).toEqual([merged, merged])

  return { handle, copy, edit, merges }
}

describe('the Automerge adapter', () => {
  runNetworkAdapterTests(async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}, {}])

    // The suite names its repos itself, and expects to see those names.
    const idOf: typeof peerIdOf = (peer) =>
      adapters[clients.findIndex(({ id }) => id === peer.id)]?.peerId ?? peerIdOf(peer)
    const adapters = rooms.map((room) => new WaypostAdapter(room, { idOf }))
    return { adapters: [adapters[0]!, adapters[1]!, adapters[2]!] }
  })

  it("gives nothing to a peer that uses an allowed peer's id, and attributes its messages to itself", async () => {
    const closed = await LocalEdge.start({ vars: { TOKEN_SECRET } })
    onTestFinished(() => closed.stop())
    const as = (userId: string) => enter('team', closed.url, withAccess({ userId }))
    const [ada, bob] = [await as('ada'), await as('bob')]
    for (const { repo, room } of [ada, bob]) {
      repo.shareConfig = onlyFor(room, ['ada', 'bob'])
    }

    const { handle, edit, merges } = await share(ada, bob)
    const requests: Message[] = []
    ada.adapter.on('message', (message) => message.type === 'request' && requests.push(message))

    const mallory = await openClient(closed.url, withAccess({ userId: 'mallory' }))
    const adapter = new WaypostAdapter(mallory.room('team'))
    const sent = vi.spyOn(adapter, 'send')
    const impostor = new Repo({ peerId: bob.repo.peerId, network: [adapter] })
    await expect(impostor.find(handle.url)).rejects.toThrow('unavailable')
    expect(sent).toHaveBeenCalledWith(expect.objectContaining({ senderId: bob.repo.peerId }))
    expect(requests.at(-1)?.senderId).toBe(peerIdOf(mallory))

    adapter.disconnect()
    await expect.poll(() => ada.repo.peers).toEqual([bob.repo.peerId])
    edit()
    await merges()
  })

  it('delivers an ephemeral message once, under the name of its real sender', async () => {
    const name = newRoom()
    const [ada, bob, eve] = [await enter(name), await enter(name), await enter(name)]
    const { handle, copy, edit, merges } = await share(ada, bob)
    const third = await eve.repo.find<Doc>(handle.url)
    edit()
    await merges()
    const seen: unknown[] = []
    third.on('ephemeral-message', ({ senderId, message }) => seen.push([senderId, message]))

    // If Bob forwarded Ada's message, it would arrive before his answer.
    copy.once('ephemeral-message', () => setTimeout(() => copy.broadcast('pong')))
    handle.broadcast('ping')
    await expect
      .poll(() => new Set(seen))
      .toEqual(
        new Set([
          [ada.repo.peerId, 'ping'],
          [bob.repo.peerId, 'pong'],
        ]),
      )
  })

  it('treats two tabs of one identity as two peers', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'waypost-recipe-'))
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
    const name = newRoom()
    const tab = () => enter(name, edge.url, { identity: 'ada', directory })
    const [first, second, bob] = [await tab(), await tab(), await enter(name)]
    expect(first.waypost.id).toBe(second.waypost.id)

    for (const { repo } of [first, second, bob]) {
      await expect.poll(() => repo.peers.length).toBe(2)
    }

    await first.room.close()
    expect(first.repo.peers).toEqual([])
    await expect.poll(() => bob.repo.peers).toEqual([second.repo.peerId])
    const { edit, merges } = await share(second, bob)
    edit()
    await merges()
  })

  it('syncs a document that is larger than the largest message', async () => {
    const ada = await enter(newRoom())
    const bytes = new Uint8Array(randomBytes(17 * 1024 * 1024))
    const { url } = ada.repo.create({ bytes })
    const bob = await enter(ada.room.name)
    const copy = await bob.repo.find<{ bytes: Uint8Array }>(url)
    const hash = (data: Uint8Array) => createHash('sha256').update(data).digest('hex')
    expect(hash(copy.doc().bytes)).toBe(hash(bytes))
    expect([...ada.errors, ...bob.errors]).toEqual([])
  })

  it('merges the edits that were made during an outage', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    onTestFinished(() => proxy.close())
    const ada = await enter(newRoom(), proxy.url)

    // Both use the proxy, because Ada would otherwise learn the edge's other address from Bob, and
    // fail over to it.
    const { edit, merges } = await share(ada, await enter(ada.room.name, proxy.url))
    proxy.refuse()
    await expect.poll(() => ada.room.state).toBe('offline')
    edit()
    await expect.poll(() => ada.waypost.status().unsent).toBeGreaterThan(0)
    proxy.recover()
    await merges()
  })

  it('syncs again when only one side has seen the other leave and return', async () => {
    const ada = await enter(newRoom())
    const bob = await enter(ada.room.name)
    const { edit, merges } = await share(ada, bob)
    await ada.waypost.block(bob.waypost.id)
    await expect.poll(() => ada.repo.peers).toEqual([])
    edit()
    await ada.waypost.block(bob.waypost.id, false)
    await merges()
  })

  it('reports a message that was lost, and restarts the sync', async () => {
    const ada = await enter(newRoom())
    const { handle, copy } = await share(ada, await enter(ada.room.name))
    const timeout = new WaypostError('timeout', 'the message timed out')
    const send = vi.spyOn(ada.channel, 'send').mockRejectedValue(timeout)
    handle.change((doc) => Object.assign(doc, { title: 'Changed' }))
    await expect.poll(() => ada.errors).toContain(timeout)
    send.mockRestore()
    await expect.poll(() => copy.doc().title).toBe('Changed')
  })

  it('reports malformed and oversized messages, and keeps working', async () => {
    const ada = await enter(newRoom())
    const bob = await enter(ada.room.name)
    const { edit, merges } = await share(ada, bob)
    const part = { type: 'part', size: 1, offset: 0, bytes: cbor.encode('too long') }
    for (const frame of [null, part, { ...part, size: 2 ** 31 }, { ...part, bytes: 'text' }]) {
      await bob.channel.send(frame)
    }

    await expect.poll(() => ada.errors.length).toBe(4)
    bob.adapter.send({
      type: 'sync',
      senderId: bob.repo.peerId,
      targetId: ada.repo.peerId,
      data: new Uint8Array(2 ** 26),
    })

    expect(bob.errors).toEqual([expect.any(RangeError)])
    edit()
    await merges()
  })

  it('is ready at once in an empty room, and can be added to an existing repo', async () => {
    const ada = await enter(newRoom())
    await new Promise((resolve) => setImmediate(resolve))
    expect(ada.adapter.isReady()).toBe(true)
    await expect(ada.repo.find(generateAutomergeUrl())).rejects.toThrow('unavailable')
    const repo = new Repo()
    const { documentId } = repo.create({ title: 'Offline' })
    repo.networkSubsystem.addNetworkAdapter(
      new WaypostAdapter((await openClient(edge.url)).room(ada.room.name)),
    )
    await expect.poll(() => ada.repo.handles[documentId]?.doc()).toEqual({ title: 'Offline' })
  })
})
