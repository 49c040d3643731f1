// Tests the HTTP API of mailboxes: storing, reading and acknowledging envelopes, handing out
// prekeys, and refusing invalid requests.

import { exports } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { HEAD_BYTES, ONE_TIME_BYTES } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { MAILBOX_FREE_DRAWS } from '../../../protocol/mail/mailbox/limits.ts'
import { encodePutBatch } from '../../../protocol/mail/put-request.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  accessProof,
  contactPut,
  idOf,
  KIB,
  newEnvelope,
  newOwner,
  publicationOf,
  workProof,
} from '../support/participants.ts'
import { allows, asOwner, OCTETS, post, publishes, put } from './http.edge.ts'
import { onDisk } from './mailbox-objects.edge.ts'
import { pathOf } from './socket.edge.ts'

async function openOwner(network?: string) {
  const owner = await newOwner(network)
  expect((await allows(owner)).status).toBe(204)
  return owner
}

const bytesIn = (text: unknown) => fromBase64url(text as string) as Uint8Array<ArrayBuffer>

describe('a mailbox over HTTP', () => {
  it('stores an envelope from a contact, and deletes it after the owner acknowledges it', async () => {
    freezeClock()
    const owner = await openOwner()
    const envelope = newEnvelope()
    const request = await contactPut(owner, { envelope, priority: 'high' })
    const before = Date.now()
    const stored = await put(owner, request)
    expect(stored.status).toBe(201)
    const id = toBase64url(await idOf(envelope))
    expect(stored.body).toEqual({ stored: [{ id, known: false, expiresAt: expect.any(Number) }] })
    expect(stored.body.stored[0]?.expiresAt).toBeGreaterThanOrEqual(before + 3_600_000)
    const page = await asOwner(owner, '/messages')
    expect(page.status).toBe(200)
    expect(page.body.messages).toEqual([
      { id, priority: 'high', storedAtMs: before, envelope: toBase64url(envelope) },
    ])
    expect(page.body.more).toBe(false)

    // reading deletes nothing
    expect((await asOwner(owner, '/messages')).body.messages.length).toBe(1)
    expect((await onDisk(owner.id)).envelopes).toBe(1)
    const taken = await asOwner(owner, `/messages/${id}`, { method: 'DELETE' })
    expect([taken.status, taken.body]).toEqual([200, { deleted: 1 }])
    expect((await asOwner(owner, `/messages/${id}`, { method: 'DELETE' })).body).toEqual({
      deleted: 0,
    })
    expect((await asOwner(owner, '/messages')).body.messages).toEqual([])
    expect((await onDisk(owner.id)).envelopes).toBe(0)
  })

  it('recognizes an envelope that is sent again, even after the owner has acknowledged it', async () => {
    const owner = await openOwner()
    const request = await contactPut(owner)
    const [first] = (await put(owner, request)).body.stored
    const again = await put(owner, request)
    expect([again.status, again.body]).toEqual([200, { stored: [{ ...first, known: true }] }])
    expect((await onDisk(owner.id)).envelopes).toBe(1)
    await asOwner(owner, `/messages/${first?.id}`, { method: 'DELETE' })
    expect((await put(owner, request)).body).toEqual({ stored: [{ ...first, known: true }] })
    expect((await onDisk(owner.id)).envelopes).toBe(0)
  })

  it('returns envelopes in pages by weighted priority, and deletes several at once', async () => {
    const owner = await openOwner()
    const priorities = ['low', 'normal', 'critical', 'high', 'critical'] as const
    for (const priority of priorities) {
      await put(owner, await contactPut(owner, { priority }))
    }

    const first = await asOwner(owner, '/messages?limit=2')
    const cursor = first.body.cursor
    const second = await asOwner(owner, `/messages?limit=100&cursor=${cursor}`)
    expect([first.body.more, second.body.more]).toEqual([true, false])
    const read = [...first.body.messages, ...second.body.messages]
    expect(read.map(({ priority }) => priority).sort()).toEqual([...priorities].sort())
    expect(read[0]?.priority).toBe('critical')
    const ids = read.map(({ id }) => id).join(',')
    expect((await asOwner(owner, `/messages/${ids}`, { method: 'DELETE' })).body).toEqual({
      deleted: 5,
    })
  })

  it('stores and returns an envelope of 256 KiB', async () => {
    const owner = await openOwner()
    const envelope = newEnvelope(256 * KIB)
    expect((await put(owner, await contactPut(owner, { envelope }))).status).toBe(201)
    const [message] = (await asOwner(owner, '/messages')).body.messages
    expect(bytesIn(message?.envelope)).toEqual(envelope)
  })

  it('requires an unknown sender to present a proof of work for this mailbox and envelope', async () => {
    await deployedWith({ PROOF_OF_WORK_BITS: '4' }, async () => {
      const [owner, other] = [await openOwner(), await openOwner()]
      const { body } = await fetchEdge(pathOf(owner, '/prekeys'))
      expect(body).toEqual({
        bundle: null,
        challenge: expect.any(String),
        difficulty: 4,
        proofOfWorkNeeded: false,
      })

      const envelope = newEnvelope()
      const place = { origin: ORIGIN, network: 'default' }
      const proof = await workProof(owner.id, bytesIn(body.challenge), envelope, place)
      const request = { priority: 'normal', ttlS: 60, proof, envelope } as const
      expect((await put(owner, request)).status).toBe(201)
      const replayed = await put(other, request)
      expect([replayed.status, replayed.body.error.code]).toEqual([403, 'bad-proof-of-work'])
      const onAnother = await put(owner, { ...request, envelope: newEnvelope() })
      expect([onAnother.status, onAnother.body.error.code]).toEqual([403, 'bad-proof-of-work'])
      await allows(owner, [], false)
      const blocked = await put(owner, request)
      expect([blocked.status, blocked.body.error.code]).toEqual([403, 'blocked'])
    })
  })
})

describe('a mailbox that gets an unauthorized request', () => {
  it('refuses an access proof for another key, day, mailbox or envelope', async () => {
    const [owner, other] = [await openOwner(), await openOwner()]
    const request = await contactPut(owner)
    const { envelope } = request
    const bad = [
      await put(other, request),
      await put(owner, { ...request, envelope: newEnvelope() }),
      await put(owner, {
        ...request,
        proof: await accessProof(owner.id, other.accessKey, envelope),
      }),
      await put(owner, {
        ...request,
        proof: await accessProof(owner.id, owner.accessKey, envelope, 3),
      }),
    ]

    for (const { status, body } of bad) {
      expect([status, body.error.code]).toEqual([403, 'bad-access'])
    }

    expect((await onDisk(owner.id)).envelopes + (await onDisk(other.id)).envelopes).toBe(0)
  })

  it('refuses envelopes and stores nothing before its owner has opened it', async () => {
    const nobody = await newOwner()
    const { status, body } = await put(nobody, await contactPut(nobody))
    expect([status, body.error.code]).toEqual([404, 'no-such-mailbox'])
    expect((await fetchEdge(pathOf(nobody, '/prekeys'))).body.error.code).toBe('no-such-mailbox')
    expect((await asOwner(nobody, '/messages')).body.messages).toEqual([])
    const untouched = await onDisk((await newOwner()).id)
    expect(await onDisk(nobody.id)).toEqual(untouched)
    expect(untouched).toMatchObject({ tables: [], alarmMs: null })
  })

  it("refuses to read, acknowledge, publish or change settings without the owner's pass", async () => {
    const [owner, other] = [await openOwner(), await openOwner('elsewhere')]
    const mine = await contactPut(owner)
    await put(owner, mine)
    const id = toBase64url(await idOf(mine.envelope))
    const passes: readonly [string | undefined, number, string][] = [
      [undefined, 401, 'pass-missing'],
      ['Basic abc', 401, 'pass-missing'],
      ['Bearer abc', 401, 'pass-malformed'],
      [`Bearer ${await passFor(owner.id, { expiresAtMs: Date.now() - 1 })}`, 401, 'pass-expired'],
      [`Bearer ${await passFor(owner.id, { secret: 'A'.repeat(43) })}`, 401, 'pass-forged'],
      [`Bearer ${await passFor(owner.id, { network: 'elsewhere' })}`, 403, 'pass-foreign'],
      [`Bearer ${await passFor(other.id)}`, 403, 'pass-foreign'],
    ]

    const requests: readonly [string, string][] = [
      ['GET', '/messages'],
      ['DELETE', `/messages/${id}`],
      ['PUT', '/prekeys'],
      ['PUT', '/access'],
    ]

    for (const [authorization, wanted, code] of passes) {
      for (const [method, rest] of requests) {
        const headers: HeadersInit =
          authorization === undefined ? {} : { Authorization: authorization }
        const { status, body } = await fetchEdge(pathOf(owner, rest), { method, headers })
        expect([method, rest, status, body.error.code]).toEqual([method, rest, wanted, code])
      }
    }

    expect((await asOwner(owner, '/messages')).body.messages.length).toBe(1)
  })

  it('ignores an acknowledgement from the owner of another mailbox', async () => {
    const [owner, other] = [await openOwner(), await openOwner()]
    const request = await contactPut(owner)
    await put(owner, request)
    const id = toBase64url(await idOf(request.envelope))
    expect((await asOwner(other, `/messages/${id}`, { method: 'DELETE' })).body).toEqual({
      deleted: 0,
    })
    expect((await asOwner(owner, '/messages')).body.messages.length).toBe(1)
  })
})

describe('networks', () => {
  it('each have a separate mailbox for the same identity', async () => {
    const here = await openOwner('here')
    const there = { ...here, network: 'there' }
    const request = await contactPut(here)
    expect((await put(there, request)).status).toBe(404)
    await put(here, request)
    await allows(there)
    expect((await asOwner(there, '/messages')).body.messages).toEqual([])
    expect((await asOwner(here, '/messages')).body.messages.length).toBe(1)
  })
})

describe('the mailbox API', () => {
  it('refuses each invalid request with an error code', async () => {
    const owner = await openOwner()
    const { text } = owner
    const at = `/v1/mailboxes/${text}`
    const good = encodePutBatch([await contactPut(owner)])
    const pass = { Authorization: `Bearer ${await passFor(owner.id)}` }
    const JSON_TYPE = { 'Content-Type': 'application/json' }
    const key = toBase64url(newEnvelope(32))
    const rules = (body: unknown) =>
      [
        'PUT',
        `${at}/access`,
        { ...pass, ...JSON_TYPE },
        JSON.stringify(body),
        400,
        'malformed',
      ] as const

    type Case = readonly [string, string, HeadersInit, BodyInit | null, number, string]
    const cases: readonly Case[] = [
      ['POST', '/v1/mailboxes/abc/messages', OCTETS, good, 400, 'bad-name'],
      ['GET', `/v1/mailboxes/${text.toUpperCase()}/prekeys`, {}, null, 400, 'bad-name'],
      ['GET', `${at}/prekeys?network=a%2Fb`, {}, null, 400, 'bad-name'],
      ['POST', `${at}/messages`, JSON_TYPE, good, 415, 'unsupported-media-type'],
      ['POST', `${at}/messages`, OCTETS, null, 400, 'malformed'],
      ['POST', `${at}/messages`, OCTETS, good.subarray(0, 30), 400, 'malformed'],
      ['POST', `${at}/messages`, OCTETS, good.subarray(0, good.length - 1), 400, 'malformed'],
      ['POST', `${at}/messages`, OCTETS, new Uint8Array(258 * KIB), 413, 'too-large'],
      ['GET', `${at}/messages?limit=0`, pass, null, 400, 'malformed'],
      ['GET', `${at}/messages?limit=many`, pass, null, 400, 'malformed'],
      ['GET', `${at}/messages?cursor=abcd`, pass, null, 400, 'malformed'],
      ['GET', `${at}/messages?cursor=!`, pass, null, 400, 'malformed'],
      ['DELETE', `${at}/messages/abc`, pass, null, 400, 'bad-name'],
      ['PUT', `${at}/prekeys`, { ...pass, ...OCTETS }, new Uint8Array(9), 400, 'malformed'],
      ['PUT', `${at}/prekeys`, { ...pass, ...OCTETS }, new Uint8Array(98_000), 413, 'too-large'],
      [
        'PUT',
        `${at}/prekeys`,
        { ...pass, ...JSON_TYPE },
        new Uint8Array(9),
        415,
        'unsupported-media-type',
      ],
      ['PUT', `${at}/access`, { ...pass, ...JSON_TYPE }, 'x'.repeat(2_000), 413, 'too-large'],
      ['PUT', `${at}/access`, { ...pass, ...JSON_TYPE }, '{', 400, 'malformed'],
      rules([]),
      rules(null),
      rules({ keys: [] }),
      rules({ keys: 'none', strangers: true }),
      rules({ keys: ['short'], strangers: true }),
      rules({ keys: [toBase64url(newEnvelope(31))], strangers: true }),
      rules({ keys: [5], strangers: true }),
      rules({ keys: Array(5).fill(key), strangers: true }),
      rules({ keys: [key], strangers: 'no' }),
      rules({ keys: [key], strangers: true, more: 1 }),
      ['GET', at, {}, null, 426, 'upgrade-required'],
      ['POST', at, {}, null, 405, 'method-not-allowed'],
      ['PUT', `${at}/messages`, pass, null, 405, 'method-not-allowed'],
    ]

    for (const [method, path, headers, body, wanted, code] of cases) {
      const answered = await fetchEdge(path, { method, headers, body })
      const said = [method, path, answered.status, answered.body.error.code]
      expect(said).toEqual([method, path, wanted, code])
      expect(JSON.stringify(answered.body)).not.toMatch(/\bat .*\.(?:ts|js)/)
    }

    expect((await post(owner, good)).status).toBe(201)
  })

  it('answers a preflight request from any origin', async () => {
    const { text } = await newOwner()
    const headers = {
      Origin: 'https://app.example',
      'Access-Control-Request-Method': 'DELETE',
      'Access-Control-Request-Headers': 'authorization,content-type',
    }

    const asked = await exports.default.fetch(`${ORIGIN}/v1/mailboxes/${text}/messages/x`, {
      method: 'OPTIONS',
      headers,
    })
    expect(asked.status).toBe(204)
    expect(asked.headers.get('Access-Control-Allow-Methods')).toMatch(/DELETE/)
  })
})

describe('prekeys over HTTP', () => {
  it('are each handed out only once, even if the owner publishes them again', async () => {
    const owner = await newOwner()
    const publication = await publicationOf(owner, 3)
    expect((await publishes(owner, publication)).body).toEqual({ oneTime: 3 })
    const draw = async () => bytesIn((await fetchEdge(pathOf(owner, '/prekeys'))).body.bundle)
    const first = await draw()
    expect((await publishes(owner, publication)).body).toEqual({ oneTime: 2 })
    const bundles = [first, await draw(), await draw(), await draw()]
    expect(bundles.map(({ length }) => length)).toEqual(
      [1, 1, 1, 0].map((one) => HEAD_BYTES + one * ONE_TIME_BYTES),
    )
    expect(new Set(bundles.map(toBase64url)).size).toBe(4)
    const next = await publicationOf(owner, 2)
    expect((await publishes(owner, next)).body).toEqual({ oneTime: 2 })
    expect((await draw()).subarray(0, HEAD_BYTES)).toEqual(next.subarray(0, HEAD_BYTES))
  })

  it('are all replaced when the owner publishes a different signed prekey', async () => {
    const owner = await newOwner()
    await publishes(owner, await publicationOf(owner, 3))
    const next = await publicationOf(owner, 2)
    expect((await publishes(owner, next)).body).toEqual({ oneTime: 2 })
    const { body } = await fetchEdge(pathOf(owner, '/prekeys'))
    expect(bytesIn(body.bundle).subarray(0, HEAD_BYTES)).toEqual(next.subarray(0, HEAD_BYTES))
  })

  it('are not used up by a request for the challenge alone', async () => {
    const owner = await newOwner()
    const only = () => fetchEdge(pathOf(owner, '/prekeys').concat('&challenge=only'))
    expect((await only()).status).toBe(404)
    const publication = await publicationOf(owner, 2)
    await publishes(owner, publication)
    const answered = await only()
    expect([answered.status, answered.body.bundle]).toEqual([200, null])
    expect((await publishes(owner, publication)).body).toEqual({ oneTime: 2 })
    const challenge = bytesIn(answered.body.challenge)
    const envelope = newEnvelope()
    const at = { origin: ORIGIN, network: owner.network }
    const proof = await workProof(owner.id, challenge, envelope, at)
    expect((await put(owner, { priority: 'normal', ttlS: 60, proof, envelope })).status).toBe(201)
    const other = await fetchEdge(pathOf(owner, '/prekeys').concat('&challenge=all'))
    expect([other.status, other.body.error.code]).toEqual([400, 'malformed'])
  })

  it('are not used up by a client that requests them repeatedly', async () => {
    freezeClock()
    const owner = await newOwner()
    await publishes(owner, await publicationOf(owner, 64))
    const asked = Array.from({ length: MAILBOX_FREE_DRAWS + 8 }, () =>
      fetchEdge(pathOf(owner, '/prekeys')),
    )
    const lengths = (await Promise.all(asked)).map(({ body }) => bytesIn(body.bundle).length)
    const drawn = lengths.filter((length) => length > HEAD_BYTES).length
    expect(drawn).toBe(MAILBOX_FREE_DRAWS)
  })

  it('are refused if their publication was altered, was forged or belongs to another peer', async () => {
    const [owner, other] = [await newOwner(), await newOwner()]
    const publication = await publicationOf(owner, 2)
    const touched = (at: number) => {
      const bytes = publication.slice()
      bytes[at] = (bytes[at] as number) ^ 1
      return bytes
    }

    const cases: readonly [Uint8Array, number, string][] = [
      [await publicationOf(other, 2), 403, 'wrong-key'],
      [touched(HEAD_BYTES - 1), 403, 'wrong-signature'],
      [touched(HEAD_BYTES + 20), 403, 'wrong-signature'],
      [publication.subarray(1), 400, 'malformed'],
    ]

    for (const [body, wanted, code] of cases) {
      const answered = await publishes(owner, body)
      expect([answered.status, answered.body.error.code]).toEqual([wanted, code])
    }

    expect((await fetchEdge(pathOf(owner, '/prekeys'))).status).toBe(404)
  })
})
