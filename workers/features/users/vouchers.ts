// Issues vouchers to sponsors. protocol/features/users/vouchers.ts explains their quota.

import * as v from 'valibot'
import { isAccount } from '../../../protocol/core/edge/allowance/payer.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { readSettings } from '../../../protocol/core/edge/settings/setting-types.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import {
  VOUCH_AFTER_MS,
  VOUCHER_COST,
  VOUCHER_SETTINGS,
} from '../../../protocol/features/users/vouchers.ts'
import { makeVoucher } from '../../bootstrap/passes.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import { getPayer, paidWrite } from '../../core/payments.ts'
import { refuse } from '../../core/refusal.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { AUTHENTICATED, callerId } from './admission.ts'
import { findDeviceStore } from './devices.ts'
import { getDirectoryShard } from './directory.ts'

export const voucherRoutes: Routes = {
  'POST /v1/vouchers/:peer': route({
    summary: 'Vouch for a newcomer, who can then get a pass without proof of work',
    access: AUTHENTICATED,
    path: { peer: s.peerId },
    query: { network: s.network },
    responses: {
      200: s.json('A voucher that is valid for ten minutes', v.object({ voucher: s.base64url })),
    },
    errors: { 403: ['not-allowed'], 429: ['quota'] },
    async handler(c) {
      const quota = readSettings(VOUCHER_SETTINGS, c.env as object).VOUCHERS_PER_DAY
      if (quota === 0) {
        return refuse(c, 403, 'not-allowed', 'vouching is off, because VOUCHERS_PER_DAY is 0')
      }

      // Only an edge that was built for a test overrides this limit.
      const { VOUCH_AFTER_MS: ageMinMs } = fixedLimits({ VOUCH_AFTER_MS }, c.env)

      // An identity is as old as its oldest device. A device gets its mailbox when it enrols.
      const sponsor = callerId(c)
      const devices = (await findDeviceStore(c)?.list(c, sponsor)) ?? []
      const isEstablished = devices.some(
        ({ enrolledAtMs }) => enrolledAtMs <= Date.now() - ageMinMs,
      )
      if (!isEstablished) {
        const message = `to vouch, an identity must have had a mailbox for ${ageMinMs} ms`
        return refuse(c, 403, 'not-allowed', message)
      }

      const newcomer = parsePeerId(c.req.valid('param').peer)
      if (!(await tryCountVoucher(c, sponsor, quota))) {
        return refuse(
          c,
          429,
          'quota',
          "today's vouchers are used up; there are new ones at 00:00 UTC",
        )
      }

      return c.json({ voucher: await makeVoucher(c, newcomer) })
    },
  }),
}

/**
 * Counts a voucher against two quotas: the sponsor's, and that of its payer, which is its user or
 * else its IP address. Resolves to false if either is used up.
 */
async function tryCountVoucher(c: EdgeContext, sponsor: PeerId, quota: number): Promise<boolean> {
  // A local request, as in development, has no account.
  const callerPayer = await getPayer(c)
  const payer = isAccount(callerPayer) ? callerPayer : sponsor
  const quotaHolders = [sponsor, `payer ${payer}`]
  const count = () => getDirectoryShard(c, 'vouchers').tryCountVoucher(quotaHolders, quota)

  // The write is charged to the payer's allowance, and refunded unless it was counted.
  return paidWrite(c, VOUCHER_COST, count, (wasCounted) => wasCounted)
}
