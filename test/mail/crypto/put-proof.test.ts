// Tests the proofs that a sender presents to a mailbox: a contact's access MAC, or a proof of work.
// Each proof is valid for one envelope in one mailbox.

import { describe, expect, it } from 'vitest'
import { type ChallengePurpose, makeChallenge } from '../../../protocol/core/admission/challenge.ts'
import { edgeKeys } from '../../../protocol/core/admission/keys.ts'
import {
  CHALLENGE_LIFETIME_MS,
  PROOF_OF_WORK_PUZZLES,
  SCOPE,
} from '../../../protocol/core/admission/limits.ts'
import { proofOfWorkBinding } from '../../../protocol/core/admission/proof-of-work.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import type { Hash } from '../../../protocol/core/crypto/suite.ts'
import {
  accessMac,
  envelopeHash,
  isValidAccessMac,
  mailResource,
  type ProofContext,
  toEnvelopeId,
  utcDayNumber,
  verifyProof,
} from '../../../protocol/mail/crypto/put-proof.ts'
import type { Proof } from '../../../protocol/mail/put-request.ts'
import { random, suiteOf } from '../../core/crypto/suites.ts'

const NOW_MS = 1_764_000_000_000
const DAY_MS = 86_400_000
const BITS = 6
const { hash } = await suiteOf('native')
const ring = { current: await edgeKeys(hash, random(32)) }
const audience = random(32)
const [mailbox, other] = [random(32), random(32)]
const keys = [random(32), random(32), random(32)]
const envelope = random(4_096)
const ofEnvelope = await envelopeHash(hash, envelope)
const deskOf = async (mailbox: Uint8Array): Promise<ProofContext> => ({
  hash,
  ring,
  mailbox,
  audience,
})
const desk = await deskOf(mailbox)
const BOTH = { keys, strangers: true }

const day = utcDayNumber(NOW_MS)
async function access(key = keys[0] as Uint8Array, on = day, to = mailbox): Promise<Proof> {
  return { kind: 'access', day: on, mac: await accessMac(hash, key, to, on, ofEnvelope) }
}

interface Proving {
  readonly on?: Uint8Array
  readonly to?: Uint8Array
  readonly scope?: ChallengePurpose['scope']
}

async function proven({
  on = ofEnvelope,
  to = mailbox,
  scope = SCOPE.mail,
}: Proving = {}): Promise<Proof> {
  const resource = await mailResource(hash, audience, to)
  const challenge = await makeChallenge(
    hash,
    ring.current,
    { scope, resource },
    BITS,
    NOW_MS,
    random,
  )

  const place = await proofOfWorkBinding(hash, resource, on)
  const search = nonceSearcher(sha256Block(), challenge, place, BITS, PROOF_OF_WORK_PUZZLES)
  while (!search.step(10_000)) {}

  return { kind: 'proofOfWork', challenge, proofOfWork: search.proofOfWork() }
}

const verify = (proof: Proof, rules = BOTH, nowMs = NOW_MS, at = desk, sealed = envelope) =>
  verifyProof(at, { proof, envelope: sealed }, rules, nowMs)

describe('a contact', () => {
  it("can use any of the access keys, and gets an envelope id that is a prefix of the envelope's hash", async () => {
    const contact = { sender: 'contact', id: ofEnvelope.slice(0, 16) }
    for (const key of keys) {
      expect(await verify(await access(key))).toEqual(contact)
    }

    expect(toEnvelopeId(ofEnvelope)).toEqual(contact.id)
    expect(await verify(await access(), { keys, strangers: false })).toEqual(contact)
  })

  it('may have a clock that is off by one day', async () => {
    for (const off of [-1, 0, 1]) {
      expect(await verify(await access(keys[0], day + off))).toBeTypeOf('object')
    }

    for (const off of [-2, 2]) {
      expect(await verify(await access(keys[0], day + off))).toBe('bad-access')
    }

    expect(await verify(await access(), BOTH, NOW_MS + 3 * DAY_MS)).toBe('bad-access')
  })

  it('cannot use an access proof that was made for a different key, envelope, day or mailbox', async () => {
    expect(await verify(await access(random(32)))).toBe('bad-access')
    expect(await verify(await access(), { keys: [], strangers: true })).toBe('bad-access')
    expect(await verify(await access(keys[0], day, other))).toBe('bad-access')
    expect(await verify(await access(), BOTH, NOW_MS, await deskOf(other))).toBe('bad-access')
    expect(await verify(await access(), BOTH, NOW_MS, desk, random(4_096))).toBe('bad-access')
    const moved = { ...(await access(keys[0], day)), day: day + 1 } as Proof
    expect(await verify(moved)).toBe('bad-access')
    const proof = await access()
    if (proof.kind !== 'access') {
      throw new Error('expected an access proof')
    }

    for (let bit = 0; bit < 128; bit += 17) {
      const mac = proof.mac.slice()
      mac[bit >> 3] = (mac[bit >> 3] ?? 0) ^ (1 << (bit & 7))
      expect(await verify({ ...proof, mac })).toBe('bad-access')
    }
  })

  it('has its access proof compared with every key, even after a match', async () => {
    let macs = 0
    const hmac: Hash['hmac'] = (...parts) => {
      macs++
      return hash.hmac(...parts)
    }
    const counting: Hash = { ...hash, hmac }

    for (const key of [...keys, random(32)]) {
      const shown = { day, mac: await accessMac(hash, key, mailbox, day, ofEnvelope) }
      macs = 0
      await isValidAccessMac({ hash: counting, mailbox }, keys, shown, ofEnvelope)
      expect(macs).toBe(keys.length)
    }
  })
})

describe('an unknown sender', () => {
  it('needs a proof of work for its envelope', async () => {
    expect(await verify(await proven())).toEqual({
      sender: 'stranger',
      id: toEnvelopeId(ofEnvelope),
    })
  })

  it('is refused before any computation if the owner blocks unknown senders', async () => {
    const none = new Proxy(hash, {
      get: () => {
        throw new Error('nothing should have been hashed')
      },
    })

    const rules = { keys, strangers: false }
    expect(await verify(await proven(), rules, NOW_MS, { ...desk, hash: none })).toBe('blocked')
  })

  it('cannot use a proof of work that was made for another envelope, mailbox, purpose or edge', async () => {
    expect(await verify(await proven({ on: random(32) }))).toBe('bad-proof-of-work')
    expect(await verify(await proven({ to: other }))).toBe('bad-proof-of-work')
    expect(await verify(await proven({ scope: SCOPE.pass }))).toBe('bad-proof-of-work')
    const foreign = { ...desk, ring: { current: await edgeKeys(hash, random(32)) } }
    expect(await verify(await proven(), BOTH, NOW_MS, foreign)).toBe('bad-proof-of-work')
    const proof = await proven()
    if (proof.kind !== 'proofOfWork') {
      throw new Error('expected a proof of work')
    }

    expect(await verify({ ...proof, proofOfWork: new Uint8Array(64) })).toBe('bad-proof-of-work')
  })

  it('gets a specific error if its challenge has expired', async () => {
    const proof = await proven()
    expect(await verify(proof, BOTH, NOW_MS + CHALLENGE_LIFETIME_MS)).toBeTypeOf('object')
    expect(await verify(proof, BOTH, NOW_MS + CHALLENGE_LIFETIME_MS + 1_000)).toBe(
      'stale-proof-of-work',
    )
  })
})

it('an envelope with an invalid size is refused before its proof is checked', async () => {
  const proof = await access()
  expect(await verify(proof, BOTH, NOW_MS, desk, new Uint8Array(4_097))).toBe('malformed')
  expect(await verify(proof, BOTH, NOW_MS, desk, new Uint8Array(256 * 1_024 + 1))).toBe('too-large')
})

it('the bytes of an access proof and of a challenge match the documentation', async () => {
  const text = (words: string) => new TextEncoder().encode(words)
  const dayBytes = Uint8Array.of(0, 0, day >> 8, day & 255)
  const key = keys[0] as Uint8Array
  const macOf = await hash.hmac(
    key,
    text('waypost/1 mailbox access'),
    mailbox,
    dayBytes,
    ofEnvelope,
  )

  expect(await accessMac(hash, key, mailbox, day, ofEnvelope)).toEqual(macOf.slice(0, 16))
  const resource = await hash.sha256(text('waypost/1 mailbox proof of work'), audience, mailbox)
  expect(await mailResource(hash, audience, mailbox)).toEqual(resource)
})
