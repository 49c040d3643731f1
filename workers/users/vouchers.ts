// Issues vouchers. A newcomer may have to do a proof of work before the edge admits it. A peer
// whose identity has existed for a while, the *sponsor*, can get a voucher that spares the newcomer
// this work. protocol/users/vouchers.ts explains their quota.

import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { VOUCH_AFTER_MS, VOUCHER_COST, VOUCHER_SETTINGS } from '../../protocol/users/vouchers.ts'
import { makeVoucher } from '../core/admission.ts'
import { getPayer, paidWrite } from '../core/budget.ts'
import type { EdgeContext } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { callerId } from './caller.ts'
import { findDeviceStore } from './devices.ts'
import { getUserShard } from './directory.ts'

export async function vouch(c: EdgeContext): Promise<Response> {
  const quota = readSettings(VOUCHER_SETTINGS, c.env as object).VOUCHERS_PER_DAY
  if (quota === 0) {
    return refuse(c, 403, 'not-allowed', 'vouching is off, because VOUCHERS_PER_DAY is 0')
  }

  const sponsor = callerId(c)
  const ageMinMs = fixedLimits({ VOUCH_AFTER_MS }, c.env).VOUCH_AFTER_MS

  // An identity is as old as its oldest device, each of which has a mailbox.
  const devices = (await findDeviceStore(c)?.list(c, sponsor)) ?? []
  const isEstablished = devices.some(({ enrolledAtMs }) => enrolledAtMs <= Date.now() - ageMinMs)
  if (!isEstablished) {
    const message = `to vouch, an identity must have had a mailbox for ${ageMinMs} ms`
    return refuse(c, 403, 'not-allowed', message)
  }

  // The voucher counts against two quotas: the sponsor's, and that of its *payer*, which is its
  // user or else its IP address.
  const payer = await getPayer(c)
  const accounts = [sponsor, `payer ${payer ?? sponsor}`]
  const takeVoucher = () => getUserShard(c, 'vouchers').takeVoucher(accounts, quota)

  // Recording the voucher is charged to the payer's storage budget, and refunded if none was taken.
  const hasStored = (wasTaken: boolean) => wasTaken
  const isWithinQuota = await paidWrite(c, VOUCHER_COST, takeVoucher, hasStored)
  if (!isWithinQuota) {
    return refuse(c, 429, 'quota', "today's vouchers are used up; there are new ones at 00:00 UTC")
  }

  const newcomer = parsePeerId(c.req.param('peer') ?? '')
  return c.json({ voucher: await makeVoucher(c, newcomer) })
}
