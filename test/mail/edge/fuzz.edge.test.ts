// Sends random bytes from a fixed seed to a mailbox, as frames, bodies and headers. Every invalid
// request must be refused with an error code. The mailbox must keep working and must not lose its
// envelopes.

import { describe, expect, it } from 'vitest'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { SUBPROTOCOL } from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { encodeMail, MAIL_FRAME, type MailFrame } from '../../../protocol/mail/frames.ts'
import { MAILBOX_FRAME_BYTES_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import { encodePutBatch } from '../../../protocol/mail/put-request.ts'
import { Random } from '../../sim/random.ts'
import { passFor } from '../../support/clients/passes.ts'
import { mutatedFrame } from '../../support/edge/mutated-frame.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { contactPut, idOf, newEnvelope, newOwner } from '../support/participants.ts'
import { allows, asOwner, OCTETS, post, put } from './http.edge.ts'
import { MailSocket, pathOf } from './socket.edge.ts'

const TYPES = Object.values(MAIL_FRAME)

const mutated = (random: Random, good: Uint8Array) =>
  mutatedFrame(random, good, { types: TYPES, changesWithin: 200 })

async function goodFrames(): Promise<Uint8Array[]> {
  const frames: MailFrame[] = [
    { kind: 'ack', ids: [await idOf(newEnvelope())] },
    { kind: 'hello', version: 1, envelopes: 1, bytes: 1, cursor: new Uint8Array() },
    { kind: 'ready', version: 1, keepAliveMs: 1, stored: 1, oneTimeLeft: 1 },
    { kind: 'prekeysLeft', left: 1 },
  ]

  const batch = encode({ kind: 'batch', frames: frames.map(encodeMail) })
  return [...frames.map(encodeMail), batch, encode({ kind: 'passWanted' })]
}

describe('a mailbox that receives random socket messages', () => {
  it('refuses them, and keeps its envelopes', async () => {
    const random = new Random('waypost mailbox 2026-11')
    const good = await goodFrames()
    const refused = new Set<string>()

    // Each round uses a new owner, because an owner would be banned for sending more than one round
    // of garbage.
    for (let round = 0; round < 25; round++) {
      const owner = await newOwner()
      await allows(owner)
      const kept = await contactPut(owner)
      await put(owner, kept)
      const socket = await MailSocket.owner(owner)

      for (let i = 0; i < 15; i++) {
        if (random.chance(0.02)) {
          socket.sendBytes(random.pick(['', 'ping ', '\u0000', 'x'.repeat(2_000)]))
        } else {
          socket.sendBytes(
            random.chance(0.2)
              ? random.bytes(random.below(400))
              : mutated(random, random.pick(good)),
          )
        }
      }

      await socket.settled()
      const { messages } = (await asOwner(owner, '/messages')).body
      expect(messages.map(({ envelope }) => envelope)).toEqual([toBase64url(kept.envelope)])

      for (const { code } of socket.of('refusal')) {
        refused.add(code)
      }
    }

    expect([...refused].sort()).toEqual(['malformed', 'unexpected'])
  })

  it('refuses a message that is too large without decoding it', async () => {
    const owner = await newOwner()
    await allows(owner)
    const socket = await MailSocket.owner(owner)
    socket.sendBytes(new Uint8Array(MAILBOX_FRAME_BYTES_MAX + 1).fill(MAIL_FRAME.ack))
    expect(await socket.next('refusal')).toMatchObject({ code: 'too-large' })
  })
})

describe('a mailbox that receives random requests', () => {
  it('refuses them over HTTP with an error code and no stack trace', async () => {
    const random = new Random('waypost mailbox http 2026-11')
    const owner = await newOwner()
    await allows(owner)
    const good = encodePutBatch([await contactPut(owner)])
    const pass = await passFor(owner.id)
    const codes = new Set<string>()
    const envelopes = () => toBase64url(random.bytes(random.below(60)))

    for (let i = 0; i < 250; i++) {
      const authorization = random.pick([
        `Bearer ${pass}`,
        `Bearer ${envelopes()}`,
        envelopes(),
        `Bearer ${pass}x`,
      ])

      const headers = { ...OCTETS, Authorization: authorization }
      const body = Uint8Array.from(
        random.chance(0.5) ? mutated(random, good) : random.bytes(random.below(500)),
      )
      const { status, body: answered } = await random.pick([
        () => post(owner, body),
        () =>
          fetchEdge(`${pathOf(owner, '/messages')}&cursor=${envelopes()}&limit=${envelopes()}`, {
            headers,
          }),
        () =>
          fetchEdge(pathOf(owner, `/messages/${envelopes() || 'x'},${envelopes()}`), {
            method: 'DELETE',
            headers,
          }),
        () => fetchEdge(pathOf(owner, '/prekeys'), { method: 'PUT', headers, body }),
        () =>
          fetchEdge(pathOf(owner, '/access'), {
            method: 'PUT',
            headers: { ...headers, 'Content-Type': 'application/json' },
            body,
          }),
        () =>
          fetchEdge(`/v1/mailboxes/${encodeURIComponent(envelopes() || 'x')}/messages`, {
            headers,
          }),
      ])()

      // Some mutated requests are still valid.
      if (status < 300) {
        continue
      }

      const { code } = answered.error
      expect(status).toBeLessThan(500)
      expect(code).not.toBe('internal')
      expect(JSON.stringify(answered)).not.toMatch(/\.ts|\.js|Error/)
      codes.add(code)
    }

    expect([...codes]).toEqual(
      expect.arrayContaining([
        'malformed',
        'bad-access',
        'pass-malformed',
        'pass-missing',
        'bad-name',
      ]),
    )

    expect((await put(owner, await contactPut(owner))).status).toBe(201)
  })

  it('refuses random upgrade headers by sending a refusal frame on the socket', async () => {
    const random = new Random('waypost mailbox upgrade 2026-11')
    const owner = await newOwner()

    for (let i = 0; i < 40; i++) {
      const junk = toBase64url(random.bytes(random.below(60)))
      const socket = await MailSocket.offering(pathOf(owner), [
        random.pick([SUBPROTOCOL, 'waypost.9']),
        `waypost.mail.${junk || 'A'}`,
        `waypost.pass.${junk || 'A'}`,
      ])

      const { code } = await socket.next('refusal')
      expect(['version-mismatch', 'bad-request', 'pass-malformed']).toContain(code)
      await socket.closing()
    }
  })
})
