// Tests which peers the client accepts as mesh neighbours. A neighbour needs a link and a node id
// with a valid proof of work.

import { describe, expect, it, vi } from 'vitest'
import { newIdentity } from '../../../client/core/identity/identity.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { Mesh } from '../../../client/dht/mesh/mesh.ts'
import { HELLO, loadLocalNode } from '../../../client/dht/mesh/node-id.ts'
import { getConnectivity } from '../../../client/host/index.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { stubHost } from '../../support/clients/stub-host.ts'
import { deviceClock } from '../../support/time/device-clock.ts'

/** Returns a client's mesh, along with functions that act as another peer. */
async function neighbour(sendError?: WaypostError) {
  const suite = await openSuite()
  const [{ identity }, { identity: peer }] = [await newIdentity(suite), await newIdentity(suite)]
  const said: string[] = []
  let heard = () => {}
  const note = (word: string) => {
    said.push(word)
    heard()
  }
  const failures: unknown[] = []
  const send = async () => {
    note('greeted')

    if (sendError !== undefined) {
      throw sendError
    }
  }
  const host = await stubHost({
    self: identity,
    suite,
    edge: { clock: deviceClock() },
    storage: memoryStorage(),
    signal: noEnd(),
    peers: { onChange: () => {}, onMessage: () => {}, send },
    report: {
      dropped: note,
      status: () => {},
      failure: () => (error: unknown) => void failures.push(error),
    },
  })
  vi.spyOn(getConnectivity(host), 'canConnect', 'get').mockReturnValue(false)

  const mesh = new Mesh(host, () => Promise.reject(new Error('this host makes no links')))
  await mesh.begin()
  const { claim } = await loadLocalNode(
    {
      hash: suite.hash,
      peer: peer.bytes,
      storage: memoryStorage(),
      onStorageError: () => undefined,
    },
    Date.now(),
    noEnd(),
  )

  return {
    mesh,
    identity,
    said,
    failures,
    linked(isReached: boolean) {
      mesh.onPeerChange(peer.id, isReached)
      said.length = 0 // Discards the mesh's own hello, since only replies matter here.
    },
    /**
     * Sends a hello that requests a reply. Resolves once the mesh has checked the node id and
     * reacted.
     */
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

it.each([
  ['queue-full', 1],
  ['peer-unreachable', 0],
] as const)('a message that fails with %s counts as %i failures', async (code, count) => {
  const { linked, failures } = await neighbour(new WaypostError(code, 'the hello was not sent'))
  linked(true)
  await Promise.resolve()
  expect(failures).toHaveLength(count)
})

it('the mesh still answers queries after a burst of writes has exceeded its limit on concurrent lookups', async () => {
  const { mesh, identity, linked, greets } = await neighbour()
  linked(true)
  await greets()
  const keys = Array.from({ length: 16 }, () => crypto.getRandomValues(new Uint8Array(32)))
  const terms = { ttlSeconds: 3_600, region: '', createdMs: Date.now() }
  const announcement = await signProviderList(
    { id: identity.bytes, key: identity.key },
    keys,
    terms,
  )

  // Each key needs a lookup, so this burst needs twice as many concurrent lookups as the mesh
  // allows.
  const burst = new AbortController()
  const writes = Array.from({ length: 8 }, () =>
    mesh.query({ kind: 'provide', list: announcement }, { signal: burst.signal }),
  )
  const failed = writes.map((write) => write.catch(() => {}))

  // The writes that exceed the limit fail at once, while the others wait for the silent neighbour.
  let failures = 0
  for (const write of failed) {
    void write.then(() => failures++)
  }

  await expect.poll(() => failures).toBeGreaterThanOrEqual(4)
  burst.abort()
  await Promise.all(failed)

  // An overloaded mesh would resolve to undefined without looking at the request.
  const answer = await mesh.query(
    { kind: 'put', key: keys[0]!, record: announcement },
    { signal: noEnd() },
  )
  expect(answer).toMatchObject({ kind: 'refused', reason: 'malformed' })
})
