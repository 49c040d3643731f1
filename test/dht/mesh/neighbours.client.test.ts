// Tests which peers the client accepts as mesh neighbours. A neighbour needs a link and a node id with a valid proof of work.

import { describe, expect, it } from 'vitest'
import type { FeatureHost } from '../../../client/core/host/feature-host.ts'
import { newIdentity, openSuite } from '../../../client/core/identity/identity.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { Mesh } from '../../../client/dht/mesh/mesh.ts'
import { HELLO, localNode } from '../../../client/dht/mesh/node-id.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import { deviceClock } from '../../support/device-clock.ts'

/** Returns a client's mesh, along with functions that act as another peer. */
async function neighbour() {
  const suite = await openSuite()
  const [{ identity }, { identity: peer }] = [await newIdentity(suite), await newIdentity(suite)]
  const said: string[] = []
  let heard = () => {}
  const note = (word: string) => {
    said.push(word)
    heard()
  }
  const host: Partial<FeatureHost> = {
    self: identity,
    suite,
    clock: deviceClock(),
    storage: memoryStorage(),
    signal: noEnd(),
    onPeer: () => {},
    onMessage: () => {},
    send: async () => note('greeted'),
    dropped: note,
    showStatus: () => {},
    links: { canConnect: false } as FeatureHost['links'],
  }
  const mesh = new Mesh(host as FeatureHost, () => Promise.reject(new Error('this host makes no links')))
  await mesh.begin()
  const { claim } = await localNode(
    { hash: suite.hash, peer: peer.bytes, storage: memoryStorage() },
    Date.now(),
    noEnd(),
  )
  return {
    mesh,
    said,
    linked(isReached: boolean) {
      mesh.peerChanged(peer.id, isReached)
      said.length = 0 // Discards the mesh's own hello, since only replies matter here.
    },
    /** Sends a hello that requests a reply. Resolves once the mesh has checked the node id and reacted. */
    greets: () =>
      new Promise<void>((resolve) => {
        heard = resolve
        mesh.onMessage(peer.id, t.encode(HELLO, { wantsAnswer: true, claim }))
      }),
  }
}

const noEnd = () => new AbortController().signal

describe('a peer that sends a mesh hello', () => {
  it('is a neighbour for as long as it has a link', async () => {
    const { mesh, said, linked, greets } = await neighbour()
    linked(true)
    await greets()
    expect([mesh.status.neighbours, said]).toEqual([1, ['greeted']])
    linked(false)
    expect(mesh.status.neighbours).toBe(0)
  })

  it('does not become a neighbour if it leaves while its node id is being checked', async () => {
    const { mesh, said, linked, greets } = await neighbour()
    linked(true)
    const checked = greets()
    linked(false)
    await checked
    expect([mesh.status.neighbours, said]).toEqual([0, ['unknown-peer']])
    linked(true)
    await greets()
    expect(mesh.status.neighbours).toBe(1)
  })
})
