// Asks the feature that can revoke tokens whether a socket's grant is still valid. The same call
// tells that feature where the socket is, so that a later revocation reaches this object.
//
// An object asks after it has accepted the socket, so a join waits for nothing. A revocation comes
// either before the question, and decides its answer, or after it, and finds this object listed.

import type { Grant, GrantStatus } from '../../protocol/core/access/grant.ts'
import { quotaProblemOf } from '../../protocol/core/edge/budget/quota.ts'
import { EdgeObject } from './edge-object.ts'
import type { GrantQuestion } from './feature.ts'
import { retryOnce } from './object-calls.ts'

export class GrantChecks {
  readonly #place: Omit<GrantQuestion, 'grant'>
  /** The questions that have no answer yet. */
  readonly #pending = new Set<{ readonly userId: string; isOvertaken: boolean }>()

  constructor(place: Omit<GrantQuestion, 'grant'>) {
    this.#place = place
  }

  /** Never rejects. A grant that could not be checked is `busy`, so its client tries again. */
  async statusOf(grant: Grant): Promise<GrantStatus> {
    for (;;) {
      const question = { userId: grant.userId, isOvertaken: false }
      this.#pending.add(question)

      const status = await this.#ask(grant)
      this.#pending.delete(question)

      if (status !== 'valid' || !question.isOvertaken) {
        return status
      }
    }
  }

  /** An answer that is on its way may be older than this revocation, so we ask again. */
  noteRevocation(userId: string): void {
    for (const question of this.#pending) {
      question.isOvertaken ||= question.userId === userId
    }
  }

  async #ask(grant: Grant): Promise<GrantStatus> {
    const { checkGrant } = EdgeObject.features.find((feature) => feature.checkGrant) ?? {}

    try {
      return checkGrant ? await retryOnce(() => checkGrant({ ...this.#place, grant })) : 'valid'
    } catch (error) {
      // Rooms must keep working when Cloudflare accepts no more writes. Refusing a grant writes
      // nothing, and no revocation can be stored meanwhile.
      if (quotaProblemOf(error) !== undefined) {
        return 'valid'
      }

      // biome-ignore lint/suspicious/noConsole: the client only learns that the edge is busy
      console.warn(`a socket's access could not be checked: ${error}`)
      return 'busy'
    }
  }
}
