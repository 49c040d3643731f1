// Checks whether the token that admitted a socket has been revoked. The sockets of each object pass
// tokens to this class, which asks the feature that can revoke tokens. The same call registers this
// object with that feature, so that the object is notified of the user's next revocation.
//
// To keep joins fast, an object accepts the socket first and checks afterwards. No revocation is
// missed: one that happens before the check determines its result, and one that happens after the
// check finds this object registered.

import type { TokenInfo, TokenStatus } from '../../../protocol/core/access/revocation.ts'
import { findQuotaProblem } from '../../../protocol/core/edge/allowance/quota.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { deployment } from '../deployment.ts'
import type { TokenQuestion } from '../feature.ts'
import { logFailure } from '../log-failure.ts'
import { retryOnce } from '../object-calls.ts'

/**
 * How to close a socket whose token is not valid. `token-expired` makes the client fetch a new
 * token, and the others make it try again later.
 */
export const REFUSAL_BY_TOKEN_STATUS = {
  revoked: 'token-expired',
  busy: 'edge-busy',
  'too-many-open': 'too-many-open',
  'too-many-opened': 'too-many-opened',
} as const

export class RevocationChecks {
  readonly #context: Omit<TokenQuestion, 'tokenInfo'>
  /** The checks that have no answer yet. One is outdated if its user has had a revocation since. */
  readonly #pending = new Set<{ readonly userId: string; isOutdated: boolean }>()

  /** `binding` is that of the object's class, through which a revocation reaches the object. */
  constructor(ctx: DurableObjectState, env: object, binding: string, network: string) {
    const object = { binding, name: ctx.id.name ?? '' }
    this.#context = { env: env as ServiceEnv, network, object }
  }

  /**
   * Resolves to the token's status, and never rejects. If the check fails, the status is `busy`,
   * which tells the client to try again.
   */
  async fetchStatus(tokenInfo: TokenInfo): Promise<TokenStatus> {
    for (;;) {
      const check = { userId: tokenInfo.userId, isOutdated: false }
      this.#pending.add(check)

      const status = await this.#requestStatus(tokenInfo)
      this.#pending.delete(check)

      // If one of the user's tokens was revoked while we waited, an answer of `valid` may be out of
      // date, so we ask again. Any other answer is final.
      if (status !== 'valid' || !check.isOutdated) {
        return status
      }
    }
  }

  /**
   * Call this when one of a user's tokens is revoked. That user's pending checks may have been
   * answered just before the revocation, so they are marked to be repeated.
   */
  noteRevocation(userId: string): void {
    for (const check of this.#pending) {
      if (check.userId === userId) {
        check.isOutdated = true
      }
    }
  }

  async #requestStatus(tokenInfo: TokenInfo): Promise<TokenStatus> {
    const { checkToken } = deployment.features.find((feature) => feature.checkToken) ?? {}

    if (checkToken === undefined) {
      return 'valid'
    }

    try {
      return await retryOnce(() => checkToken({ ...this.#context, tokenInfo }))
    } catch (error) {
      // A check fails when Cloudflare's write quota is used up, but rooms must keep working.
      // Treating the token as valid is safe: a revoked token would have been refused without a
      // write, and no new revocation can be stored until the quota resets.
      if (findQuotaProblem(error) !== undefined) {
        return 'valid'
      }

      logFailure("a socket's access could not be checked", error)
      return 'busy'
    }
  }
}
