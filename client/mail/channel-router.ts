// Connects mail to the client's channels. The core passes their outgoing and incoming messages to
// this router. It is installed before `connect()` resolves, and holds the messages, in order, while
// the rest of mail is still loading.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { lazy, SerialQueue } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MAX_MS } from '../../protocol/mail/limits.ts'
import { checkDuration, type FeatureHost, nowMs, type To, type Via, within } from '../core/index.ts'
import {
  describeRecipient,
  getEdges,
  type Handling,
  type LinkedMessage,
  type MessageRouter,
  parseRecipient,
  type RoutedMessage,
  type RouterPort,
} from '../core/internals.ts'
import type { Mail } from './mail.ts'

/** Mail gets at least this long to load, so that a message with a short timeout is still sent. */
const LOAD_WAIT_MIN_MS = 1_000

/** Loads and starts mail. Resolves to undefined if the client has closed meanwhile. */
type OpenMail = (port: RouterPort, onSent: (id: string) => void) => Promise<Mail | undefined>

export class ChannelRouter implements MessageRouter {
  readonly #host: FeatureHost
  readonly #openOnce: () => Promise<void>
  readonly #sentListeners = new Set<(id: string) => void>()
  readonly #receiving = new SerialQueue()
  /** Our access to the client's channels. The core calls `install` before any other method. */
  #port!: RouterPort
  #mail: Mail | undefined
  /** Why the last attempt to open mail failed. */
  #openError: unknown
  /** The number of messages that wait for mail to load. Later ones must not pass them. */
  #waitingCount = 0

  constructor(host: FeatureHost, openMail: OpenMail) {
    this.#host = host
    this.#openOnce = lazy(async () => {
      this.#mail = await openMail(this.#port, (id) => this.#reportSent(id))
    })
  }

  install(port: RouterPort): void {
    this.#port = port
  }

  /** Resolves to undefined if mail has failed to open. The next call then tries again. */
  async tryToOpen(): Promise<Mail | undefined> {
    try {
      await this.#openOnce()
    } catch (error) {
      this.#openError = error
      this.#host.report.failure('opening')(error)
    }

    return this.#mail
  }

  get unsent(): number {
    return this.#mail?.unsent ?? 0
  }

  isSelf(to: To): boolean {
    const { id, userId } = parseRecipient(to)
    return id === undefined ? userId === this.#host.waypost.userId : id === this.#host.self.id
  }

  async send(routed: RoutedMessage): Promise<Via> {
    const { to, data, options } = routed
    const { timeoutMs = DEFAULT_TIMEOUT_MS, ttlMs, signal } = options
    checkDuration('send: ttlMs', ttlMs, MAIL_TTL_MAX_MS)

    const deadlineMs = nowMs() + timeoutMs
    this.#allowNewLogin()

    if (this.#mail === undefined || this.#waitingCount > 0) {
      const loadTimeoutMs = Math.max(timeoutMs, LOAD_WAIT_MIN_MS)
      const limits = { timeoutMs: loadTimeoutMs, signal, closed: this.#host.signal }

      this.#waitingCount += 1
      try {
        await within('loading mail', limits, () => this.tryToOpen())
      } finally {
        this.#waitingCount -= 1
      }
    }

    if (this.#mail !== undefined) {
      return this.#mail.sendCalls.send(routed, deadlineMs)
    }

    // Mail could not be opened, but a peer in one of our rooms can still be reached over a link.
    if (this.#port.checkAndFindEndpoint(to) !== undefined) {
      return this.#port.sendByLink(to, data, options)
    }

    const message = `${describeRecipient(to)} is in no room with this client`
    const hint = 'Mail did not open. `cause` says why.'
    throw new WaypostError('peer-unreachable', message, { cause: this.#openError, hint })
  }

  watchSent(listener: (id: string) => void, signal: AbortSignal): void {
    this.#sentListeners.add(listener)
    signal.addEventListener('abort', () => this.#sentListeners.delete(listener))

    // A message is stored as sent before it is reported, so none is missed between the two.
    const reportEarlier = async () => {
      const mail = await this.tryToOpen()
      const ids = (await mail?.readSentIds()) ?? []

      if (!signal.aborted) {
        for (const id of ids) {
          listener(id)
        }
      }
    }

    reportEarlier().catch(this.#host.report.failure('reading the outbox'))
  }

  cancel(id: string): void {
    if (this.#mail === undefined) {
      void this.tryToOpen().then((mail) => mail?.cancel(id))
    } else {
      this.#mail.cancel(id)
    }
  }

  receive(message: LinkedMessage, deliver: (handling: Handling) => void): void {
    void this.#receiving.run(async () => {
      const mail = await this.tryToOpen()

      // Mail wraps the callbacks that acknowledge the message, so that it can also send a receipt.
      const mailHandling = await mail?.deliveries.receiveDirect(message)
      deliver(mailHandling ?? message.handling)
    })
  }

  listenerAdded(event: string): void {
    if (event === 'receipt') {
      this.#mail?.receiptEvents.requestStored()
    } else if (event === 'message') {
      // Messages on channels without a listener are reported only once some channel has one.
      this.#mail?.deliveries.reportUnclaimed()
    }
  }

  peerLeft(peer: PeerId): void {
    this.#mail?.links.release(peer)
  }

  /**
   * Mail needs an access token. A client that was refused one stops asking, but the user may have
   * signed in since then, so each `send()` lets it ask again.
   */
  #allowNewLogin(): void {
    const { problem } = this.#host.edge
    if (problem instanceof WaypostError && problem.code === 'not-allowed') {
      getEdges(this.#host).forgetRefusal()
    }
  }

  #reportSent(id: string): void {
    for (const listener of this.#sentListeners) {
      listener(id)
    }
  }
}
