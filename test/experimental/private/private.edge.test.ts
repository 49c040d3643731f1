// Tests the hop directory and the private mailboxes in workerd.

import { evictDurableObject, runInDurableObject } from 'cloudflare:test'
import { env, exports } from 'cloudflare:workers'
import { expect, it, onTestFinished } from 'vitest'
import type { HopDirectory } from '../../../durable-objects/experimental/private/index.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { KEEP_ALIVE_PING, KEEP_ALIVE_PONG } from '../../../protocol/core/wire/frame-registry.ts'
import { HOP_RECORD_BYTES } from '../../../protocol/experimental/private/crypto/hop-record.ts'
import {
  confirmationId,
  privateMailboxId,
} from '../../../protocol/experimental/private/crypto/mailbox-id.ts'
import type { HopList } from '../../../protocol/experimental/private/directory.ts'
import { accessMac, envelopeHash, utcDayNumber } from '../../../protocol/mail/crypto/put-proof.ts'
import { encodePutRequest } from '../../../protocol/mail/put-request.ts'
import { createSubprotocols, hash, passFor } from '../../support/clients/passes.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { createJoinFrame, newPeer } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const APPLICATION = { users: 5, records: [toBase64url(new Uint8Array(HOP_RECORD_BYTES))] }
const directoryOf = (network: string) =>
  (env as unknown as { HOP_DIRECTORIES: DurableObjectNamespace }).HOP_DIRECTORIES.getByName(
    `${network}/hops`,
  )

async function post(network: string, path: string, peer: Uint8Array, body: object, asn?: number) {
  const address = asn === undefined ? {} : { 'CF-Connecting-IP': '203.0.113.7' }
  return fetchEdge(`/v1/private/${path}?network=${network}`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${await passFor(peer, { network })}`, ...address },
    body: body instanceof Uint8Array ? body : JSON.stringify(body),
    cf: { asn, country: 'NL' },
  })
}

const list = async (network: string, since = 0) =>
  (await fetchEdge(`/v1/private/hops?network=${network}&since=${since}`)).body as unknown as HopList

it('fills the layers evenly, and lists at most 24 hops', async () => {
  const layers: unknown[] = []
  for (let i = 0; i < 25; i++) {
    layers.push((await post('even', 'hops', newPeer(), APPLICATION)).body.layer)
  }

  expect(layers).toEqual([...Array(8).fill(['entry', 'middle', 'delivery']).flat(), undefined])
})

it("looks up a hop's autonomous system at the edge, and lets each system hold at most a third of a layer", async () => {
  const [first, second] = [newPeer(), newPeer()]
  const layerOf = async (peer: Uint8Array, asn: number) =>
    (await post('asn', 'hops', peer, { ...APPLICATION, layer: 'entry' }, asn)).body.layer
  expect((await post('asn', 'hops', first, { ...APPLICATION, asn: 1 }, 64_500)).status).toBe(400)
  expect([
    await layerOf(first, 64_500),
    await layerOf(second, 64_500),
    await layerOf(second, 64_501),
  ]).toEqual(['entry', undefined, 'entry'])

  // A listed hop cannot move into an autonomous system that has already reached its limit.
  expect(await layerOf(second, 64_500)).toBeUndefined()
  expect((await list('asn')).hops[0]).toMatchObject({
    id: peerIdText(first),
    asn: 64_500,
    country: 'NL',
    users: 5,
  })
})

it('omits hop records that the caller already has, keeps them through hibernation, and removes a silent hop', async () => {
  freezeClock()
  await post('quiet', 'hops', newPeer(), APPLICATION)
  await evictDurableObject(directoryOf('quiet'))
  const { atMs, hops } = await list('quiet')
  expect([hops[0]?.records, (await list('quiet', atMs + 1)).hops[0]?.records]).toEqual([
    APPLICATION.records,
    [],
  ])
  const clock = freezeClock(atMs + 90_000)
  expect((await list('quiet').finally(() => clock.release())).hops).toEqual([])
  expect(
    await runInDurableObject(directoryOf('quiet'), (_, { storage }) =>
      storage.sql.exec('SELECT * FROM hops').toArray(),
    ),
  ).toEqual([])
})

it('returns the same hop list to everyone during a round, even if a hop changes its key and the directory hibernates', async () => {
  const [hop, startMs] = [newPeer(), Math.ceil(Date.now() / 30_000) * 30_000]
  const records = [toBase64url(new Uint8Array(HOP_RECORD_BYTES).fill(1))]
  const clock = freezeClock(startMs)
  const recordsAt = async (atMs: number) => {
    clock.set(atMs)
    return (await list('round')).hops[0]?.records
  }
  await post('round', 'hops', hop, APPLICATION)
  await recordsAt(startMs)
  await post('round', 'hops', hop, { ...APPLICATION, records })
  await evictDurableObject(directoryOf('round'))
  expect([await recordsAt(startMs + 29_999), await recordsAt(startMs + 30_000)]).toEqual([
    APPLICATION.records,
    records,
  ])
})

it('keeps a hop listed by its pings, but only from the autonomous system in which it registered', async () => {
  const [stayed, moved] = [newPeer(), newPeer()]

  // The platform dates pings by the real clock, so the registrations must lie in the past.
  await runInDurableObject(directoryOf('pings'), (object) => {
    const directory = object as unknown as HopDirectory
    const pastMs = Date.now() - 50_000
    const clock = freezeClock(pastMs)
    directory.register({ id: peerIdText(stayed), asn: 64_500, country: 'NL' }, APPLICATION)
    directory.register({ id: peerIdText(moved), asn: 64_501, country: 'NL' }, APPLICATION)
    clock.release()
  })

  for (const peer of [stayed, moved]) {
    const offered = await createSubprotocols(createJoinFrame(peer), { network: 'pings' })
    const url = 'https://edge.example/v1/private/notices?network=pings&role=hop'
    const headers = {
      Upgrade: 'websocket',
      'Sec-WebSocket-Protocol': offered.join(', '),
      'CF-Connecting-IP': '203.0.113.7',
    }
    const { webSocket } = await exports.default.fetch(url, { headers, cf: { asn: 64_500 } })
    const socket = webSocket as WebSocket
    const received: unknown[] = []
    socket.addEventListener('message', ({ data }) => void received.push(data))
    socket.accept()
    onTestFinished(() => socket.close())

    socket.send(KEEP_ALIVE_PING)
    await expect.poll(() => received).toContain(KEEP_ALIVE_PONG)
  }

  const { atMs, hops } = await list('pings')
  expect(hops).toHaveLength(2)

  freezeClock(atMs + 45_000)
  expect((await list('pings')).hops.map(({ id }) => id)).toEqual([peerIdText(stayed)])
})

it('refuses callers without a pass, and invalid bodies', async () => {
  expect((await fetchEdge('/v1/private/hops', { method: 'POST', body: '{}' })).status).toBe(401)
  expect((await fetchEdge('/network/private')).status).toBeGreaterThan(400)
  const invalid = [
    { users: -1 },
    { users: 251 },
    { records: [] },
    { records: ['AAAA'] },
    { layer: 'exit' },
  ]

  for (const change of invalid) {
    expect((await post('bad', 'hops', newPeer(), { ...APPLICATION, ...change })).status).toBe(400)
  }

  const visit = { salt: toBase64url(new Uint8Array(16)), handled: [] }
  for (const change of [
    { salt: 'AA' },
    { handled: ['AA'] },
    { handled: 7 },
    { accessKey: 7 },
    { cursor: 'AA' },
  ]) {
    expect((await post('bad', 'mailbox', newPeer(), { ...visit, ...change })).status).toBe(400)
  }

  expect(
    (await post('bad', `mailboxes/${peerIdText(newPeer())}`, newPeer(), new Uint8Array(9))).status,
  ).toBe(400)
})

it("accepts envelopes only with the mailbox's current access key, and shows them only to its owner", async () => {
  freezeClock()
  const [owner, hop, oldKey, newKey, salt] = [
    newPeer(),
    newPeer(),
    newPeer(),
    newPeer(),
    newPeer().slice(16),
  ]

  const mailbox = await privateMailboxId(hash, owner, salt)
  const visit = async (more: object, peer = owner) =>
    (await post('mail', 'mailbox', peer, { salt: toBase64url(salt), handled: [], ...more })).body
      .envelopes as { id: string }[]
  const put = async (
    key: Uint8Array,
    ttlS = 604_800,
    envelope = crypto.getRandomValues(new Uint8Array(16_384)),
  ) => {
    const day = utcDayNumber(Date.now())
    const mac = await accessMac(
      hash,
      key,
      parsePeerId(mailbox),
      day,
      await envelopeHash(hash, envelope),
    )

    const body = encodePutRequest({
      priority: 'normal',
      ttlS,
      proof: { kind: 'access', day, mac },
      envelope,
    })

    return (await post('mail', `mailboxes/${mailbox}`, hop, body)).body.isStored
  }

  await post('mail', 'hops', hop, { ...APPLICATION, layer: 'delivery' })
  expect(await put(oldKey)).toBe(false)
  await visit({ accessKey: toBase64url(oldKey) })
  expect([await put(newKey), await put(oldKey)]).toEqual([false, true])
  await visit({ accessKey: toBase64url(newKey) })
  expect([await put(oldKey), await put(newKey)]).toEqual([false, true])

  const ids = (await visit({})).map(({ id }) => id)
  const confirmed = await Promise.all(
    ids.map((id) => confirmationId(hash, mailbox, fromBase64url(id) as Uint8Array)),
  )
  expect([ids.length, (await list('mail')).stored]).toEqual([2, confirmed])
  expect(await visit({ handled: ids }, hop)).toEqual([])
  expect(await visit({ handled: ids.slice(1) })).toMatchObject([{ id: ids[0] }])

  // A hop that shortens an envelope's time to live gets no confirmation, even if it repeats the
  // request with the correct value.
  const envelope = new Uint8Array(16_384).fill(7)
  expect([await put(newKey, 60, envelope), await put(newKey, 604_800, envelope)]).toEqual([
    false,
    false,
  ])
})
