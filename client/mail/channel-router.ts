// Connects mail to the client's channels. The core passes their outgoing and incoming messages to
// this router. open.ts installs it before `connect()` resolves, and it holds the messages, in
// order, while the rest of mail is still loading.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { MAIL_TTL_MAX_MS } from '../../protocol/mail/limits.ts'
import { checkDuration, type FeatureHost, nowMs, type To, type Via, within } from '../core/index.ts'
import {
  describeRecipient,
  extendCore,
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

/** `tryToOpen` resolves when mail has opened, or has failed to. */
export function installRouter(host: FeatureHost, tryToOpen: () => Promise<void>): ChannelRouter {
  const messageRouter = new ChannelRouter(host, tryToOpen)
  extendCore(host, { messageRouter })
  return messageRouter
}

class ChannelRouter implements MessageRouter {
  /** The router's access to the client's channels. The core sets it through `install`. */
  port!: RouterPort
  /** Undefined until `onMailOpened` has been called. */
  mail: Mail | undefined
  /** Why the last attempt to open mail failed. */
  #openError: unknown
  readonly #sentListeners = new Set<(id: string) => void>()
  readonly #host: FeatureHost
  readonly #tryToOpen: () => Promise<void>
  readonly #receiving = new SerialQueue()
  /** The number of messages that wait for mail to load. Later ones must not pass them. */
  #waitingCount = 0

  constructor(host: FeatureHost, tryToOpen: () => Promise<void>) {
    this.#host = host
    this.#tryToOpen = tryToOpen
  }

  install(port: RouterPort): void {
    this.port = port
  }

  onMailOpened(mail: Mail): void {
    mail.onSent = (id) => {
      for (const listener of this.#sentListeners) {
        listener(id)
      }
    }

    this.mail = mail
  }

  onMailFailed(error: unknown): void {
    this.#openError = error
  }

  get unsent(): number {
    return this.mail?.unsent ?? 0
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

    // Looking up the recipient needs an access token. If the client was refused one earlier, we let
    // it ask again, because the user may have signed in since.
    const { problem } = this.#host.edge
    if (problem instanceof WaypostError && problem.code === 'not-allowed') {
      getEdges(this.#host).forgetRefusal()
    }

    // Wait for mail to load. If an earlier attempt has failed, `#tryToOpen` starts another.
    const limits = {
      timeoutMs: Math.max(timeoutMs, LOAD_WAIT_MIN_MS),
      signal,
      closed: this.#host.signal,
    }

    if (this.mail === undefined || this.#waitingCount > 0) {
      this.#waitingCount += 1
      try {
        await within('loading mail', limits, this.#tryToOpen)
      } finally {
        this.#waitingCount -= 1
      }
    }

    if (this.mail !== undefined) {
      return this.mail.calls.send(routed, deadlineMs)
    }

    // Mail could not be opened, but a peer in one of our rooms can still be reached over a link.
    if (this.port.findEndpoint(to, 'send') !== undefined) {
      return this.port.sendByLink(to, data, options)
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
      await this.#tryToOpen()
      const ids = (await this.mail?.readSentIds()) ?? []

      if (!signal.aborted) {
        for (const id of ids) {
          listener(id)
        }
      }
    }

    reportEarlier().catch(this.#host.report.failure('reading the outbox'))
  }

  receive(message: LinkedMessage, deliver: (handling: Handling) => void): void {
    void this.#receiving.run(async () => {
      await this.#tryToOpen()

      // A `Handling` holds the callbacks that acknowledge the message. Mail supplies its own, which
      // can also send a receipt. If mail did not open, the message keeps those that it came with.
      const mailHandling = await this.mail?.deliveries.receiveDirect(message)
      deliver(mailHandling ?? message.handling)
    })
  }

  listenerAdded(event: string): void {
    if (event === 'receipt') {
      this.mail?.deliveries.requestReceipts()
    } else if (event === 'message') {
      // Messages on channels without a listener are reported only once some channel has one.
      this.mail?.deliveries.reportUnheard()
    }
  }

  peerLeft(peer: PeerId): void {
    this.mail?.links.release(peer)
  }
}
