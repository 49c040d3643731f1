// The prekeys with which senders start an encrypted session while a mailbox's owner is offline.
// The owner pays to publish them, and is told when they run low.

import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import { publicationCost } from '../../protocol/mail/cost.ts'
import { splitPublication } from '../../protocol/mail/crypto/prekey-publication.ts'
import { encodeMail } from '../../protocol/mail/frames.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { PrekeyDispenser, type PrekeyDraw } from '../../protocol/mail/mailbox/owner-store.ts'
import type { MailboxContext } from './context.ts'
import type { OwnerSocket } from './owner-socket.ts'

export class Prekeys {
  readonly #mailbox: MailboxContext
  readonly #owner: OwnerSocket
  readonly #dispenser: PrekeyDispenser

  constructor(mailbox: MailboxContext, owner: OwnerSocket) {
    this.#mailbox = mailbox
    this.#owner = owner
    this.#dispenser = new PrekeyDispenser(mailbox.ownerStore)
  }

  /**
   * Uploading the same prekeys again is free, so that an owner can still connect and read its mail
   * when its allowance is used up. Resolves to the number of one-time prekeys.
   */
  async publish(publication: Uint8Array, payer: Payer): Promise<number> {
    const parts = splitPublication(publication)
    if (parts === undefined) {
      throw new TypeError('the publication of prekeys is malformed')
    }

    if (!this.#dispenser.isNewest(parts)) {
      await this.#mailbox.payments.pay(payer, publicationCost(publication.length))
      this.#dispenser.publish(parts)
    }

    return this.#mailbox.ownerStore.oneTimeLeft
  }

  draw(request: PrekeyDraw) {
    const result = this.#dispenser.draw(request, Date.now())
    const oneTimeLeft = this.#mailbox.ownerStore.oneTimeLeft
    if (result.oneTime && oneTimeLeft <= MAILBOX_PREKEYS_LOW) {
      this.#owner.send([encodeMail({ kind: 'prekeysLeft', left: oneTimeLeft })])
    }

    return result
  }
}
