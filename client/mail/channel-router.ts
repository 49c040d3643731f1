// The feature `mail` delivers messages to peers that are offline, through mailboxes at the edge.
// Without it, a message can only take a *link*, the live connection to a peer.
//
// The core passes the messages of the client's channels to this router. It is installed when
// mail is opened, and holds the messages, in order, until the rest of mail has started.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { lazy, SerialQueue } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { MAIL_TTL_MAX_MS } from '../../protocol/mail/limits.ts'
import { checkDuration, type FeatureHost, nowMs, type To, type Via, within } from '../core/index.ts'
import {
  describeRecipient,
  distinctRecipients,
  getEdges,
  type LinkedMessage,
  type MessageRouter,
  parseRecipient,
  type RoutedMessage,
  type RouterPort,
} from '../core/internals.ts'
import type { Mail } from './mail.ts'

/** Mail gets at least this long to start, so that a message with a short timeout is still sent. */
const START_WAIT_MIN_MS = 1_000

/**
 * Resolves to undefined if the client has closed meanwhile. `onSent` gets the id of each message
 * that has left this device.
 */
type StartMail = (channels: RouterPort, onSent: (id: string) => void) => Promise<Mail | undefined>

export class ChannelRouter implements MessageRouter {
  readonly #host: FeatureHost
  /** All callers share one attempt, which is repeated only if it has failed. */
  readonly #ensureStarted: () => Promise<void>
  readonly #sentListeners = new Set<(id: string) => void>()
  readonly #receiving = new SerialQueue()
  /** The ids of the messages that were cancelled before mail had started. */
  readonly #earlyCancellations = new Set<string>()
  /** The core calls `install` before any other method. */
  #channels!: RouterPort
  #mail: Mail | undefined
  /** Why the last attempt to start mail failed. */
  #startError: unknown
  /** The number of `send` calls that are waiting for mail to start. */
  #waitingCount = 0

  constructor(host: FeatureHost, startMail: StartMail) {
    this.#host = host
    this.#ensureStarted = lazy(async () => {
      this.#mail = await startMail(this.#channels, (id) => this.#emitSent(id))

      for (const id of this.#earlyCancellations) {
        this.#mail?.cancel(id)
      }

      this.#earlyCancellations.clear()
    })
  }

  install(channels: RouterPort): void {
    this.#channels = channels
  }

  /** If mail fails to start, this reports that and resolves to undefined. The next call retries. */
  async tryToStartMail(): Promise<Mail | undefined> {
    try {
      await this.#ensureStarted()
    } catch (error) {
      this.#startError = error
      this.#host.report.failure('opening')(error)
    }

    return this.#mail
  }

  get unsent(): number {
    return this.#mail?.unsent ?? 0
  }

  /**
   * Leaves out the sender, unless the list names nobody else. The call would then succeed although
   * the message went nowhere, so we keep the sender, and let the send fail.
   */
  withoutSelf(list: readonly To[]): readonly To[] {
    const others = distinctRecipients(list).filter((to) => !this.#isSelf(to))
    return others.length > 0 ? others : list
  }

  #isSelf(to: To): boolean {
    const { id, userId } = parseRecipient(to)
    return id === undefined ? userId === this.#host.waypost.userId : id === this.#host.self.id
  }

  async send(request: RoutedMessage): Promise<Via> {
    const { to, data, options } = request
    const { timeoutMs = DEFAULT_TIMEOUT_MS, ttlMs, signal } = options
    checkDuration('send: ttlMs', ttlMs, MAIL_TTL_MAX_MS)

    const deadlineMs = nowMs() + timeoutMs
    this.#retryRefusedToken()

    // Waiting calls resume in the order in which they began. A new call joins them until the last
    // has resumed, so that it cannot overtake them.
    if (this.#mail === undefined || this.#waitingCount > 0) {
      const limits = { timeoutMs: Math.max(timeoutMs, START_WAIT_MIN_MS), signal }

      this.#waitingCount += 1
      try {
        await within('loading mail', { ...limits, closed: this.#host.signal }, () =>
          this.tryToStartMail(),
        )
      } finally {
        this.#waitingCount -= 1
      }
    }

    if (this.#mail !== undefined) {
      return this.#mail.sendCalls.send(request, deadlineMs)
    }

    // Mail could not start, but a peer in one of our rooms can still be reached over a link.
    if (this.#channels.checkAndFindEndpoint(to) !== undefined) {
      return this.#channels.sendByLink(to, data, options)
    }

    const message = `${describeRecipient(to)} is in no room with this client`
    const hint = 'Mail did not open. `cause` says why.'
    throw new WaypostError('peer-unreachable', message, { cause: this.#startError, hint })
  }

  /**
   * Calls the listener with the id of each message that has left this device, including earlier
   * ones that are still in the outbox. It listens before it reads those from storage, so an id may
   * come twice, but none is missed.
   */
  watchSent(listener: (id: string) => void, signal: AbortSignal): void {
    this.#sentListeners.add(listener)
    signal.addEventListener('abort', () => this.#sentListeners.delete(listener))

    const replayEarlier = async () => {
      const mail = await this.tryToStartMail()
      const ids = (await mail?.readSentIds()) ?? []

      if (!signal.aborted) {
        for (const id of ids) {
          listener(id)
        }
      }
    }

    replayEarlier().catch(this.#host.report.failure('reading the outbox'))
  }

  cancel(id: string): void {
    if (this.#mail === undefined) {
      this.#earlyCancellations.add(id)
      void this.tryToStartMail()
    } else {
      this.#mail.cancel(id)
    }
  }

  receive(message: LinkedMessage, deliver: () => void): void {
    const receiving = this.#receiving.run(async () => {
      const mail = await this.tryToStartMail()
      await mail?.shareWithOtherTabs(message)
      deliver()
    })

    receiving.catch(this.#host.report.failure('receiving'))
  }

  listenerAdded(event: string): void {
    if (event === 'receipt') {
      this.#mail?.receiptEvents.requestStored()
    } else if (event === 'message') {
      // The application has begun to listen, so the inbox may now pass over the messages on the
      // channels that still have no listener.
      this.#mail?.deliveries.reportUnclaimed()
    }
  }

  /**
   * Mail needs an access token. A client that was refused one stops asking, but the user may have
   * signed in since then, so each `send()` lets it ask again.
   */
  #retryRefusedToken(): void {
    const { problem } = this.#host.edge
    const isRefused = problem instanceof WaypostError && problem.code === 'not-allowed'
    if (isRefused) {
      getEdges(this.#host).forgetRefusal()
    }
  }

  #emitSent(id: string): void {
    for (const listener of this.#sentListeners) {
      listener(id)
    }
  }
}
