// The result of an access check that did not grant access.

import { EXPIRED } from '../../../protocol/core/access/access.ts'

export class Denial {
  /** Why access was denied, in words that the client is shown. */
  readonly reason: string

  constructor(reason: string) {
    this.reason = reason
  }

  /** True if the user's access has merely run out, so that a new token may help. */
  get isExpired(): boolean {
    return Object.values(EXPIRED).includes(this.reason)
  }
}
