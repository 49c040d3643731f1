// Senders that write to mailboxes continuously. Each sender has a few flows, where a flow is a pair
// of a mailbox and a priority. In each flow the sender sends one envelope at a time, retrying until
// it gets a response.

import { PRIORITIES, type Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { encodePutBatch, type PutRequest } from '../../../protocol/mail/put-request.ts'
import { accessProof, idOf, KIB, type MailOwner, newEnvelope } from '../support/participants.ts'
import type { Ledger, Tracked } from './ledger.ts'
import { sleep, type Transport } from './transport.ts'

/**
 * The result of a put. It has `againInMs` if the mailbox cannot store the envelope yet, or if the
 * response was lost.
 */
type Answer =
  { readonly known: boolean } | { readonly againInMs: number } | { readonly refused: string }

interface PutTransport {
  put(owner: MailOwner, request: PutRequest): Promise<Answer>
}

export interface SenderOptions {
  readonly number: number
  readonly lines: number
  readonly transport: Transport
  readonly owners: readonly MailOwner[]
  readonly ledger: Ledger
  readonly random: () => number
  /** Maximum pause between two envelopes of a flow. */
  readonly pauseMs: number
}

const AGAIN_MS = 30
/**
 * Maximum delay before a retry. A full mailbox requests a longer delay, but the test cannot wait
 * that long.
 */
const AGAIN_MS_MAX = 500

export class Sender {
  readonly #terms: SenderOptions
  readonly #putting: PutTransport
  readonly #lines: Promise<void>[] = []
  #going = true
  /**
   * While this is true, the sender starts no new envelopes, but retries the current ones until it
   * gets a response.
   */
  paused = false

  constructor(options: SenderOptions) {
    this.#terms = options
    this.#putting = overHttp(options.transport)

    for (let line = 0; line < options.lines; line++) {
      this.#lines.push(this.#write(line))
    }
  }

  /** Resolves when the current puts have all received a response. */
  async stop(): Promise<void> {
    this.#going = false
    await Promise.all(this.#lines)
  }

  async #write(line: number): Promise<void> {
    const { number, owners, random, pauseMs } = this.#terms
    const owner = (number + line) % owners.length
    const priority = PRIORITIES[(number + 3 * line) % PRIORITIES.length] as Priority

    for (let sequence = 0; this.#going; sequence++) {
      await this.#receiveEnvelope(
        `${number}.${line} to ${owner} ${priority}`,
        owner,
        priority,
        sequence,
      )

      do {
        await sleep(random() * pauseMs)
      } while (this.paused && this.#going)
    }
  }

  async #receiveEnvelope(
    line: string,
    owner: number,
    priority: Priority,
    sequence: number,
  ): Promise<void> {
    const { ledger, owners, random } = this.#terms
    const mailbox = owners[owner] as MailOwner
    const size = random()
    const envelope = newEnvelope((size < 0.9 ? 4 : size < 0.98 ? 16 : 64) * KIB)
    const id = toBase64url(await idOf(envelope))
    const tracked = ledger.write({ id, owner, line, sequence, priority }, envelope)
    const proof = await accessProof(mailbox.id, mailbox.accessKey, envelope)

    for (;;) {
      const answer = await this.#attempt(tracked, mailbox, {
        priority,
        ttlS: 3_600,
        proof,
        envelope,
      })

      if (answer === 'answered') {
        return
      }

      await sleep(answer)
    }
  }

  async #attempt(
    tracked: Tracked,
    mailbox: MailOwner,
    request: PutRequest,
  ): Promise<'answered' | number> {
    const { ledger, random } = this.#terms
    ledger.putting(tracked)

    const answer = await this.#putting.put(mailbox, request)
    if ('known' in answer) {
      ledger.putEnded(tracked, answer)

      if (tracked.delivered) {
        tracked.envelope = undefined
      }

      return 'answered'
    }

    ledger.putEnded(tracked)

    if ('refused' in answer) {
      ledger.fault(`a put of line ${tracked.line} was refused: ${answer.refused}`)
    }

    const againInMs = 'refused' in answer ? AGAIN_MS_MAX : Math.min(answer.againInMs, AGAIN_MS_MAX)

    // Some retries come so late that the envelope has been acknowledged and its object killed in
    // the meantime.
    return AGAIN_MS * (random() < 0.2 ? 30 : 0.5 + random()) + againInMs
  }
}

const NOBODY_KNOWS: Answer = { againInMs: 0 }
const NOT_NOW = ['rate-limited', 'over-quota', 'internal']

const classifyRefusal = (reason: string, retryAfterMs: number): Answer =>
  NOT_NOW.includes(reason) ? { againInMs: retryAfterMs } : { refused: reason }

function overHttp(transport: Transport): PutTransport {
  return {
    async put({ text, network }, request) {
      const what = { method: 'POST', body: encodePutBatch([request]) }
      const response = await transport
        .request(`/v1/mailboxes/${text}/messages?network=${network}`, what)
        .catch(() => undefined)
      if (response === undefined) {
        return NOBODY_KNOWS
      }

      const body = (response.body ?? {}) as {
        readonly stored?: readonly { readonly known: boolean }[]
        readonly error?: { readonly code: string; readonly retryAfterMs?: number }
      }

      if (response.status < 300) {
        return { known: body.stored?.[0]?.known === true }
      }

      if (response.status >= 500) {
        return NOBODY_KNOWS
      }

      return classifyRefusal(
        body.error?.code ?? `${response.status}`,
        body.error?.retryAfterMs ?? 0,
      )
    },
  }
}
