// An established peer vouches for newcomers at a real edge, which otherwise demands a proof of work
// for every pass.

import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { listDevices, redeemVoucher, vouchFor } from '../../../client/features/users/api.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { CHALLENGE_BYTES, PROOF_OF_WORK_BYTES } from '../../../protocol/core/admission/limits.ts'
import {
  CHALLENGE_TRIES_MAX,
  EPHEMERAL_PASS_REQUEST_BYTES,
} from '../../../protocol/core/admission/pass-issuer.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { CLOSED, withAccess } from '../../support/clients/tokens.ts'
import { deviceDirectory, newUser, openUser } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { waitOutMidnight } from '../../support/time/midnight.ts'

const VOUCHING = {
  FREE_PASSES_PER_HOUR: 0,
  VOUCHERS_PER_DAY: 2,
  TEST_VOUCH_AFTER_MS: 0,
  TEST_RATE_LIMIT_LOCAL: 'true',
}
/** This takes far longer than the joins below may take. */
const HARD_WORK = { PROOF_OF_WORK_BITS: 22 }

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())
beforeEach(waitOutMidnight)

async function openSponsor(): Promise<ReadyWaypost> {
  const sponsor = await openClient(edge.url, { identity: newUser(), directory: deviceDirectory(1) })
  await expect.poll(() => listDevices(sponsor)).toHaveLength(1)
  return sponsor
}

it('refuses to vouch by default, and for an identity that is too new', async () => {
  const [sponsor, { id }] = [await openSponsor(), await openClient(edge.url)]
  await expect(vouchFor(sponsor, id)).rejects.toThrow('VOUCHERS_PER_DAY is 0')
  await edge.restart({ VOUCHERS_PER_DAY: 2 })
  await expect(vouchFor(sponsor, id)).rejects.toThrow('must have had a mailbox for 86400000 ms')
})

it('admits only the named newcomer without work, within a quota that more identities do not raise', async () => {
  const [sponsor, accomplice] = [await openSponsor(), await openSponsor()]
  await edge.restart({ ...VOUCHING, ...HARD_WORK })
  const [newcomer, thief] = [await openClient(edge.url), await openClient(edge.url)]
  const voucher = await vouchFor(sponsor, newcomer.id)
  const forged = (fromBase64url(voucher) as Uint8Array).map((byte, at) =>
    at === 31 ? byte ^ 1 : byte,
  )
  await expect(redeemVoucher(thief, voucher)).rejects.toMatchObject({
    code: 'not-allowed',
    cause: 'foreign',
  })
  await expect(redeemVoucher(newcomer, toBase64url(forged))).rejects.toMatchObject({
    cause: 'forged',
  })

  // A thief who also knows the newcomer's public key gets a few signature checks, and does not use
  // up the voucher.
  const body = new Uint8Array(EPHEMERAL_PASS_REQUEST_BYTES)
  body.set(fromBase64url(voucher) as Uint8Array)
  body.set(
    getFeatureHost(newcomer, 'test').self.key.preimage,
    CHALLENGE_BYTES + PROOF_OF_WORK_BYTES,
  )
  const headers = { 'Content-Type': 'application/octet-stream', 'CF-Connecting-IP': '203.0.113.9' }
  const steal = async () =>
    (await fetch(`${edge.url}/v1/passes`, { method: 'POST', body, headers })).status

  for (let count = 0; count < CHALLENGE_TRIES_MAX; count++) {
    expect(await steal()).toBe(403)
  }

  expect(await steal()).toBe(409)
  await redeemVoucher(newcomer, voucher)
  expect((await newcomer.room(newRoom()).ready).state).toBe('online')

  await vouchFor(sponsor, thief.id)
  await edge.restart({ ...VOUCHING, ...HARD_WORK })
  expect(await codeOf(vouchFor(sponsor, thief.id))).toBe('quota')
  expect(await codeOf(vouchFor(accomplice, thief.id))).toBe('quota')
})

it('does not replace the token on a closed edge, where the devices of a user share one quota', async () => {
  await edge.restart({ ...CLOSED, ...VOUCHING })
  const ada = newUser('ada')
  const [laptop, phone] = [await openUser(edge.url, ada), await openUser(edge.url, ada, 2)]
  const [guest, stranger] = [await openClient(edge.url, withAccess({})), await openClient(edge.url)]
  await redeemVoucher(guest, await vouchFor(laptop, guest.id))
  await redeemVoucher(stranger, await vouchFor(phone, stranger.id))
  expect(await codeOf(guest.room(newRoom()).ready)).toBe('none')
  expect(await codeOf(stranger.room(newRoom()).ready)).toBe('not-allowed')
  expect(await codeOf(vouchFor(laptop, guest.id))).toBe('quota')
})
