// Forwards puts to other mailboxes of the network, so that a client needs one socket for all its
// mail. Each call costs money, so each mailbox gets one call at a time, with all waiting puts.

import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { MAILBOX_SHARED_MAX, MAILBOX_VERIFYING_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/object-name.ts'
import type { PutOutcome } from '../../protocol/mail/mailbox/types.ts'
import { type Answer, BUSY_RETRY_MS, type PutOrigin } from './put-queue.ts'

/** The methods of another mailbox that are called here. */
export interface PuttableMailbox {
  opened(): Promise<boolean>
  putAll(
    audience: Uint8Array,
    requests: readonly Uint8Array[],
    address?: string,
  ): Promise<readonly PutOutcome[]>
}

export interface MailboxNamespace {
  getByName(name: string): PuttableMailbox
}

interface Waiting {
  readonly request: Uint8Array
  readonly answer: Answer
}

interface Line extends PutOrigin {
  readonly mailbox: Uint8Array
  waiting: Waiting[]
  calling: boolean
}

export class PutForwarder {
  readonly #mailboxes: MailboxNamespace
  readonly #network: string
  readonly #answered: () => void
  readonly #lines = new Map<string, Line>()
  #held = 0

  /** `answered` is called after each group of answers. */
  constructor(mailboxes: MailboxNamespace, network: string, answered: () => void) {
    this.#mailboxes = mailboxes
    this.#network = network
    this.#answered = answered
  }

  /** `request`: the bytes of the put after the token and the mailbox. */
  take(mailbox: Uint8Array, { audience, address }: PutOrigin, request: Uint8Array, answer: Answer): void {
    if (this.#held >= MAILBOX_VERIFYING_MAX)
      return answer({ ok: false, reason: 'rate-limited', retryAfterMs: BUSY_RETRY_MS })
    this.#held++
    const key = toBase64url(mailbox) + toBase64url(audience) + (address ?? '')
    const line = this.#lines.get(key) ?? {
      mailbox: mailbox.slice(),
      audience,
      address,
      waiting: [],
      calling: false,
    }
    this.#lines.set(key, line)
    // A copy, because a view would send the whole message with each put.
    line.waiting.push({ request: request.slice(), answer })
  }

  /** Forwards the puts of this event. Call this at its end. */
  flush(): void {
    for (const [key, line] of this.#lines) {
      if (line.calling) continue
      if (line.waiting.length === 0) this.#lines.delete(key)
      else void this.#call(line)
    }
  }

  async #call(line: Line): Promise<void> {
    const puts = line.waiting.splice(0, MAILBOX_SHARED_MAX)
    line.calling = true
    const outcomes = await this.#outcomes(
      line,
      puts.map(({ request }) => request),
    )
    line.calling = false
    this.#held -= puts.length
    for (const [i, { answer }] of puts.entries()) answer(outcomes[i] ?? FAILED)
    this.#answered()
    this.flush()
  }

  async #outcomes(
    { mailbox, audience, address }: Line,
    requests: Uint8Array[],
  ): Promise<readonly PutOutcome[]> {
    try {
      const name = mailboxObjectName(this.#network, mailbox)
      return await this.#mailboxes.getByName(name).putAll(audience, requests, address)
    } catch {
      return []
    }
  }
}

const FAILED: PutOutcome = { ok: false, reason: 'internal', retryAfterMs: BUSY_RETRY_MS }
