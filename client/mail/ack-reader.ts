// Decrypts the acknowledgements of our mail that come through our mailbox, and passes them to the
// outbox's state machine. With each message we hand out an *ack key*, and the recipient encrypts
// its acknowledgement with that. The result looks like any other *envelope* (encrypted message).

import * as t from '../../protocol/core/base/codec.ts'
import { ACK_PRIORITY, ACKNOWLEDGEMENT } from '../../protocol/mail/acknowledgement.ts'
import { openAcknowledgement } from '../../protocol/mail/crypto/ack-envelope.ts'
import { ackKeyCodec } from '../../protocol/mail/envelope-content.ts'
import type { OutboxInput } from '../../protocol/mail/outbox/types.ts'
import type { LeaderContext } from './leader-context.ts'

export interface AckTarget {
  listAckKeys(): Iterable<string>
  dispatch(input: OutboxInput): void
}

type Context = Pick<LeaderContext, 'host' | 'edges'>

export class AckReader {
  readonly #context: Context
  readonly #outbox: AckTarget

  constructor(context: Context, outbox: AckTarget) {
    this.#context = context
    this.#outbox = outbox
  }

  /** Tries each ack key on an envelope. Resolves to false if it is not an acknowledgement. */
  async tryRead(envelope: Uint8Array): Promise<boolean> {
    const { suite } = this.#context.host

    for (const ackKey of this.#outbox.listAckKeys()) {
      const bytes = await openAcknowledgement(suite, t.encode(ackKeyCodec, ackKey), envelope)
      const acknowledgement = bytes && t.tryDecode(ACKNOWLEDGEMENT, bytes)
      if (acknowledgement !== undefined) {
        this.#outbox.dispatch({ kind: 'ackReceived', ...acknowledgement, ackKey })
        return true
      }
    }

    return false
  }

  /**
   * Fetches the acknowledgements that are waiting in our mailboxes, when the outbox needs to be
   * sure that it has missed none. This uses HTTP, because a quiet socket proves nothing: it may
   * have died while the device slept, or be paused by a full inbox.
   */
  async fetchAll(): Promise<void> {
    let isComplete = false

    try {
      const { ownApis: mailboxes } = this.#context.edges()
      const reachedEnd = await Promise.all(
        mailboxes.map((mailbox) =>
          mailbox.scan(ACK_PRIORITY, (envelope) => this.tryRead(envelope)),
        ),
      )
      isComplete = mailboxes.length > 0 && !reachedEnd.includes(false)
    } finally {
      this.#outbox.dispatch({ kind: 'acksFetched', isComplete })
    }
  }
}
