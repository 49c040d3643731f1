// A grant records which user's token admitted a socket. This class asks the feature that can revoke
// tokens whether a grant is still valid. The same call tells that feature where the socket is, so
// that a later revocation reaches this object.
//
// An object asks after it has accepted the socket, so a join waits for nothing. A revocation comes
// either before the question, and decides its answer, or after it, and finds this object listed.

import type { Grant, GrantStatus } from '../../protocol/core/access/grant.ts'
import { findQuotaProblem } from '../../protocol/core/edge/budget/quota.ts'
import { EdgeObject } from './edge-object.ts'
import type { GrantQuestion } from './feature.ts'
import { retryOnce } from './object-calls.ts'

export class GrantChecks {
  readonly #context: Omit<GrantQuestion, 'grant'>
  /** The checks that have no answer yet. One is outdated if its user has had a revocation since. */
  readonly #pending = new Set<{ readonly userId: string; isOutdated: boolean }>()

  constructor(context: Omit<GrantQuestion, 'grant'>) {
    this.#context = context
  }

  /** Never rejects. A grant that could not be checked is `busy`, so its client tries again. */
  async statusOf(grant: Grant): Promise<GrantStatus> {
    for (;;) {
      const check = { userId: grant.userId, isOutdated: false }
      this.#pending.add(check)

      const status = await this.#requestStatus(grant)
      this.#pending.delete(check)

      // Only `valid` can have been overtaken by a revocation, in which case we ask again.
      if (status !== 'valid' || !check.isOutdated) {
        return status
      }
    }
  }

  /** An answer that is on its way may be older than this revocation, so we ask again. */
  noteRevocation(userId: string): void {
    for (const check of this.#pending) {
      if (check.userId === userId) {
        check.isOutdated = true
      }
    }
  }

  async #requestStatus(grant: Grant): Promise<GrantStatus> {
    const { checkGrant } = EdgeObject.features.find((feature) => feature.checkGrant) ?? {}

    if (checkGrant === undefined) {
      return 'valid'
    }

    try {
      return await retryOnce(() => checkGrant({ ...this.#context, grant }))
    } catch (error) {
      // Rooms must keep working when Cloudflare accepts no more writes. Refusing a grant writes
      // nothing, and no revocation can be stored meanwhile.
      if (findQuotaProblem(error) !== undefined) {
        return 'valid'
      }

      // biome-ignore lint/suspicious/noConsole: the client only learns that the edge is busy
      console.warn(`a socket's access could not be checked: ${error}`)
      return 'busy'
    }
  }
}
