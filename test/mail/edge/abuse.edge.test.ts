// An attacker and honest senders share a real mailbox. The attacker fills its space, drains its
// prekeys, or sends garbage.

import { evictDurableObject } from 'cloudflare:test'
import { expect, it } from 'vitest'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { HEAD_BYTES } from '../../../protocol/mail/crypto/prekey-publication.ts'
import {
  MAILBOX_DRAWS_PER_ADDRESS_MAX,
  MAILBOX_FREE_DRAWS,
} from '../../../protocol/mail/mailbox/limits.ts'
import { encodePutBatch } from '../../../protocol/mail/put-request.ts'
import { TOKENS_BURST } from '../../../protocol/rooms/server/limits.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { fetchEdge, ORIGIN } from '../../support/edge/request.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  KIB,
  type MailOwner,
  newEnvelope,
  newOwner,
  publicationOf,
  workProof,
} from '../support/participants.ts'
import { allows, publishes } from './http.edge.ts'
import { mailboxObject } from './mailbox-objects.edge.ts'
import { MailSocket, pathOf } from './socket.edge.ts'

const from = (host: number) => ({ 'CF-Connecting-IP': `203.0.113.${host}` })
const bytesIn = (text: unknown) => fromBase64url(text as string) as Uint8Array
/**
 * Returns an owner with a fixed key, so that the hashes of the senders' IP addresses never collide
 * by chance.
 */
const fixedOwner = (seed: number) => newOwner('default', new Uint8Array(32).fill(seed))

async function proven(owner: MailOwner, envelope: Uint8Array) {
  const { body } = await fetchEdge(`${pathOf(owner, '/prekeys')}&challenge=only`)
  const proof = await workProof(owner.id, bytesIn(body.challenge), envelope, {
    origin: ORIGIN,
    network: owner.network,
  })
  if (proof.kind !== 'proofOfWork') {
    throw new Error('expected a proof of work')
  }

  return { priority: 'normal', ttlS: 3_600, proof, envelope } as const
}

async function newProofOfWork(owner: MailOwner, content = new Uint8Array()): Promise<string> {
  const { proof } = await proven(owner, content)
  return `&proofOfWork=${toBase64url(proof.challenge)}.${toBase64url(proof.proofOfWork)}`
}

async function getsOneTime(
  owner: MailOwner,
  headers: HeadersInit,
  proofOfWork = '',
): Promise<boolean> {
  const { body } = await fetchEdge(pathOf(owner, '/prekeys') + proofOfWork, { headers })
  return bytesIn(body.bundle).length > HEAD_BYTES
}

it('senders at one IP address can fill only a share of a mailbox, even across hibernation, which leaves room for other senders', () =>
  deployedWith({ PROOF_OF_WORK_BITS: '4', TEST_MAILBOX_MESSAGES_MAX: '64' }, async () => {
    const owner = await fixedOwner(1)
    await allows(owner)
    const send = async (host: number) => {
      const body = encodePutBatch([await proven(owner, newEnvelope(16 * KIB))])
      return (
        await fetchEdge(pathOf(owner, '/messages'), { method: 'POST', headers: from(host), body })
      ).status
    }

    for (let n = 0; n < 16; n++) {
      await send(100)
    }

    await evictDurableObject(mailboxObject(owner.id))
    expect(await send(100)).toBe(507)

    for (let host = 1; host <= 10; host++) {
      expect(await send(host)).toBe(201)
    }
  }))

it('senders at one IP address can claim only a share of the prekeys, even with proofs of work, which leaves some for other senders', () =>
  deployedWith({ PROOF_OF_WORK_BITS: '4' }, async () => {
    const owner = await fixedOwner(2)
    const count = MAILBOX_DRAWS_PER_ADDRESS_MAX + 10
    await publishes(owner, await publicationOf(owner, count))

    for (let n = 0; n < count; n++) {
      await getsOneTime(owner, from(101), await newProofOfWork(owner))
      if (n % 6 === 0) {
        await evictDurableObject(mailboxObject(owner.id))
      }
    }

    for (let host = 1; host <= 10; host++) {
      expect(await getsOneTime(owner, from(host), await newProofOfWork(owner))).toBe(true)
    }
  }))

it('once the free prekeys are used up, each prekey requires a new proof of work until the owner publishes again', () =>
  deployedWith({ PROOF_OF_WORK_BITS: '4' }, async () => {
    const owner = await newOwner()
    await publishes(owner, await publicationOf(owner, 24))

    for (let n = 0; n < MAILBOX_FREE_DRAWS; n++) {
      expect(await getsOneTime(owner, {})).toBe(true)
    }

    const [valid, wrong] = [
      await newProofOfWork(owner),
      await newProofOfWork(owner, Uint8Array.of(1)),
    ]
    const results: boolean[] = []

    for (const proofOfWork of ['', wrong, valid, valid]) {
      results.push(await getsOneTime(owner, {}, proofOfWork))
    }

    expect(results).toEqual([false, false, true, false])
    await publishes(owner, await publicationOf(owner, 2))
    expect(await getsOneTime(owner, {})).toBe(true)
  }))

it('a mailbox closes its socket if the owner floods it with frames that delete nothing', async () => {
  freezeClock()
  const socket = await MailSocket.owner(await newOwner())

  for (let n = 0; n < 2 * TOKENS_BURST; n++) {
    socket.send({ kind: 'ack', ids: [] })
  }

  expect((await socket.closing()).reason).toBe('flooding')
})
