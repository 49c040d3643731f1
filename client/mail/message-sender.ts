// Follows each message until a link or a mailbox has it. The outbox of this tab stores messages, or that of the tab that does the mail.

import { type ErrorCode, WaypostError } from '../../protocol/core/errors.ts'
import { lateError } from '../../protocol/core/late-errors.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import {
  MAIL_MESSAGE_BYTES_MAX,
  MAIL_OUTBOX_BYTES_MAX,
  MAIL_OUTBOX_MESSAGES_MAX,
} from '../../protocol/mail/device-limits.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import type { OutboxFailure } from '../../protocol/mail/outbox.ts'
import type { Receipt, Via } from '../core/api/types.ts'
import type { OutgoingMessage } from '../core/features/away-handler.ts'
import type { PeerId } from '../core/types.ts'
import type { Outbox } from './outbox.ts'
import { COPY_SUFFIX, partsOf } from './outbox-message.ts'
import type { MailedMessage, MailTabs } from './tabs.ts'

interface Sending {
  readonly message: MailedMessage
  isOnLink: boolean
  readonly isOfOtherTab: boolean
  readonly resolve: (receipt: Receipt) => void
  readonly reject: (error: WaypostError) => void
}

const FAILURES: Readonly<Record<OutboxFailure, readonly [ErrorCode, string]>> = {
  timeout: ['timeout', 'the message expired (`ttlMs`) before the peer or its mailbox could be reached'],
  'no-mailbox': ['peer-unreachable', 'the peer is in no room with this client, and has no mailbox'],
  full: ['mailbox-full', "the peer's mailbox is full for messages of this priority"],
  refused: ['not-allowed', "the peer's mailbox refuses messages of this client"],
  broken: ['storage-failed', 'the message could not be stored on this device'],
}

export class MessageSender {
  readonly #tabs: MailTabs
  readonly #deliveredByLink: (message: MailedMessage) => void
  readonly #sending = new Map<string, Sending>()
  #outbox: Outbox | undefined
  /** Why there will be no outbox. */
  #problem: unknown

  constructor(tabs: MailTabs, deliveredByLink: (message: MailedMessage) => void) {
    this.#deliveredByLink = deliveredByLink
    this.#tabs = tabs
  }

  /** Resolves when a link or a mailbox has the message. */
  async send({ byLink, signal, ...message }: OutgoingMessage): Promise<Receipt> {
    const id = toBase64url(message.id)
    if (message.data.length > MAIL_MESSAGE_BYTES_MAX) {
      if (byLink !== undefined) return { id, via: await byLink }
      const problem = `by mail a message holds at most ${MAIL_MESSAGE_BYTES_MAX} bytes; open a stream for more`
      throw new WaypostError('too-large', problem)
    }
    if (signal?.aborted) throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
    // Messages that the last link did not deliver go first. This keeps the order.
    if (byLink === undefined) this.peerLeft(message.to)
    const abort = () => {
      this.#cancel(id)
      const problem = 'send was aborted; the message may still arrive'
      this.#fail(id, new WaypostError('aborted', problem, { cause: signal?.reason }))
    }
    signal?.addEventListener('abort', abort, { once: true })
    try {
      return await new Promise((resolve, reject) => {
        const isOnLink = byLink !== undefined
        this.#sending.set(id, { message, isOnLink, isOfOtherTab: false, resolve, reject })
        if (byLink !== undefined) this.#followLink(id, message, byLink)
        this.#store(id)
      })
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Rejects the messages that wait for a mailbox, because the edge refuses the user. */
  denied(error: WaypostError): void {
    for (const [id, { isOnLink }] of this.#sending) {
      if (isOnLink) continue
      this.#cancel(id)
      this.#fail(id, error)
    }
  }

  /** Sends a message of another tab, and tells that tab the outcome. */
  sendForTab(message: MailedMessage): void {
    const id = toBase64url(message.id)
    if (this.#sending.has(id)) return
    const resolve = (outcome: Receipt) => this.#tabs.post({ kind: 'settled', id, outcome })
    const reject = ({ code, message }: WaypostError) =>
      this.#tabs.post({ kind: 'settled', id, outcome: { code, message } })
    this.#sending.set(id, { message, isOnLink: false, isOfOtherTab: true, resolve, reject })
    this.#store(id)
  }

  /** Mails a message that a link delivered, if the peer has more devices. Such copies may fill half of the outbox. */
  async copyToDevices(outbox: Outbox, message: MailedMessage): Promise<void> {
    if (!(await outbox.devices.hasSeveral(message.to))) return
    if (outbox.size >= MAIL_OUTBOX_MESSAGES_MAX / 2 || outbox.bytes >= MAIL_OUTBOX_BYTES_MAX / 2) return
    this.#add(outbox, toBase64url(message.id) + COPY_SUFFIX, message, false)
  }

  /** Messages that the link has not delivered go into the mailbox too. The peer receives the first copy only. */
  peerLeft(peer: PeerId): void {
    for (const [id, { message, isOnLink }] of this.#sending)
      if (message.to === peer && isOnLink) this.#release(id)
  }

  /** This tab does the mail from now on. */
  opened(outbox: Outbox): void {
    this.#outbox = outbox
    this.storeAll()
  }

  /** Mail could not be opened. Only links deliver messages. */
  openingFailed(problem: unknown): void {
    this.#problem = problem
    this.storeAll()
  }

  /** Stores the messages that wait for an outbox. */
  storeAll(): void {
    for (const id of [...this.#sending.keys()]) this.#store(id)
  }

  settle(id: string, receipt: Receipt): void {
    const sending = this.#sending.get(id)
    this.#sending.delete(id)
    sending?.resolve(receipt)
  }

  /** Returns false if no call of `send()` waits for the message. */
  fail(id: string, to: PeerId, why: OutboxFailure, cause: unknown): boolean {
    const [code, message] = FAILURES[why]
    const options = cause === undefined ? {} : { cause }
    const error = cause instanceof WaypostError ? cause : lateError(code, `${message} (${to})`, options)
    return this.#fail(id, error)
  }

  /** The tab that does the mail says what became of a message. */
  settledByTab(id: string, outcome: Receipt | { readonly code: ErrorCode; readonly message: string }): void {
    if ('via' in outcome) this.settle(id, outcome)
    else this.#fail(id, lateError(outcome.code, outcome.message))
  }

  /** Other tabs send their messages again, to the tab that does the mail next. */
  close(): void {
    const message = 'closed before the message was delivered; it leaves when this identity is used again'
    for (const [id, { isOfOtherTab }] of this.#sending)
      if (!isOfOtherTab) this.#fail(id, new WaypostError('closed', message))
  }

  #fail(id: string, error: WaypostError): boolean {
    const sending = this.#sending.get(id)
    this.#sending.delete(id)
    sending?.reject(error)
    return sending !== undefined
  }

  #followLink(id: string, message: MailedMessage, byLink: Promise<Via>): void {
    byLink.then(
      (via) => {
        if (this.#sending.has(id)) this.#deliveredByLink(message)
        this.#cancel(id)
        this.settle(id, { id, via })
      },
      (problem: unknown) => {
        const code = problem instanceof WaypostError ? problem.code : undefined
        if (code === 'peer-unreachable' || code === 'timeout') return this.#release(id, problem)
        // If the client was closed, the message stays in the outbox and leaves when the identity is used again.
        if (code !== 'closed') this.#cancel(id)
        this.#fail(id, storageError(problem))
      },
    )
  }

  /** The link does not deliver the message, so the mailbox gets it. Fails if the outbox was too full to take it. */
  #release(id: string, problem?: unknown): void {
    const sending = this.#sending.get(id)
    if (sending === undefined) return
    sending.isOnLink = false
    if (this.#outbox === undefined) this.#store(id)
    else if (this.#outbox.has(id)) this.#outbox.give({ kind: 'release', id })
    else if (problem !== undefined) this.#fail(id, storageError(problem))
  }

  #cancel(id: string): void {
    if (this.#outbox !== undefined) this.#outbox.give({ kind: 'cancel', id })
    else if (this.#sending.get(id)?.isOnLink === false) this.#tabs.post({ kind: 'cancel', id })
  }

  #store(id: string): void {
    const sending = this.#sending.get(id)
    if (sending === undefined) return
    const { message, isOnLink } = sending
    if (this.#outbox !== undefined) this.#add(this.#outbox, id, message, isOnLink)
    else if (isOnLink) return
    else if (this.#problem !== undefined) this.#fail(id, storageError(this.#problem))
    else if (!sending.isOfOtherTab) this.#tabs.post({ kind: 'send', message })
  }

  #add(outbox: Outbox, id: string, message: MailedMessage, isOnLink: boolean): void {
    if (outbox.has(id)) return // An earlier run of the client stored it.
    const { to, priority, data, ttlMs = MAIL_TTL_MS } = message
    const isFull =
      outbox.size >= MAIL_OUTBOX_MESSAGES_MAX || outbox.bytes + data.length > MAIL_OUTBOX_BYTES_MAX
    if (isFull) {
      if (isOnLink) return // The link may still deliver it.
      const problem = `the outbox is full (${MAIL_OUTBOX_MESSAGES_MAX} messages, or ${MAIL_OUTBOX_BYTES_MAX} bytes)`
      this.#fail(id, new WaypostError('queue-full', problem))
      return
    }
    const sentAtMs = Date.now()
    outbox.add(id, { to, priority, sentAtMs, expiresAtMs: sentAtMs + ttlMs }, partsOf(data), isOnLink)
  }
}

function storageError(problem: unknown): WaypostError {
  if (problem instanceof WaypostError) return problem
  return lateError('storage-failed', `mail failed: ${String(problem)}`, { cause: problem })
}
