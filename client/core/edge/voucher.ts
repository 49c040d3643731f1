// To get a *pass*, which is an edge's credential for this client, the client signs a challenge that
// may demand proof of work. A *voucher* is a challenge that demands none. Another peer has obtained
// it for us with `vouchFor()`.

import { challengeFromText } from '../../../protocol/core/admission/challenge.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type PassIssuer, postPassRequest } from './pass-request.ts'

/**
 * Requests a pass with a voucher as the challenge. If the edge refuses the voucher, this rejects
 * instead of doing a proof of work.
 */
export async function redeemVoucher(edge: PassIssuer, voucher: string): Promise<void> {
  const isVoucher = challengeFromText(voucher)?.bits === 0
  if (!isVoucher) {
    throw new TypeError('redeemVoucher: the second argument must be a voucher from vouchFor()')
  }

  edge.setChallenge(voucher)

  const body = await edge.signRequest({})
  const { pass, code } = await postPassRequest(edge, body)
  if (pass !== undefined) {
    return
  }

  const hint =
    'A voucher is valid for ten minutes, for one peer id, and at the edge and network that issued it.'
  throw new WaypostError('not-allowed', `${edge.url.origin} refused the voucher (${code})`, {
    cause: code,
    hint,
  })
}
