// Connects mail to the client's channels. The core passes their messages to this router, which
// holds them, in order, until the much larger mail.ts has loaded and started.

import { hasErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { lazy, SerialQueue } from '../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { MAIL_TTL_MAX_MS } from '../../protocol/mail/limits.ts'
import { encodeProbe, tryDecodeProbe } from '../../protocol/mail/probe.ts'
import { getUsers } from '../features/users/index.ts'
import {
  type BaseWaypost,
  checkDuration,
  createRouterPort,
  describeRecipient,
  distinctRecipients,
  extendCore,
  type FeatureHost,
  getClientEarly,
  getEdges,
  getFeatureHost,
  isOnDevice,
  type LinkedMessage,
  loadCode,
  type MessageRouter,
  nowMs,
  parseRecipient,
  type RoutedMessage,
  type RouterPort,
  type To,
  type Via,
  within,
} from '../host/index.ts'
import type { Mail } from './mail.ts'

/** Mail gets at least this long to start, so that a message with a short timeout is still sent. */
const START_WAIT_MIN_MS = 1_000

/** Resolves to undefined if the client has closed meanwhile. */
type StartMail = () => Promise<Mail | undefined>

const loadMail = () => loadCode(() => import('./mail.ts'))

/**
 * Downloads the code that opens the mailbox while the client downloads its own, instead of after
 * that. If it fails, the start of mail tries again, and reports the error.
 */
export async function preload(waypost: BaseWaypost): Promise<void> {
  const client = getClientEarly(waypost, 'openMail')
  const { auth, identity } = client.options
  const isPersistent = Boolean(auth) || identity !== undefined
  if (!isPersistent || !isOnDevice() || client.isAttached) {
    return
  }

  // A document that the application opens right away shows its stored copy first.
  await Promise.resolve()
  await client.urgentWork

  await loadMail().catch(() => {})
}

/**
 * Starts mail if the identity is persistent, since peers could not reply to a temporary identity.
 * The mailbox is opened right away, because messages may be waiting in it.
 */
export function open(waypost: BaseWaypost): void {
  const host = getFeatureHost(waypost, 'mail')
  if (!host.self.isPersistent) {
    return
  }

  const channels = createRouterPort(host)
  const router = new ChannelRouter(host, channels, () => startMail(host, channels))

  answerProbes(host)

  extendCore(host, {
    messageRouter: router,
    async flushReceipts() {
      const mail = await router.tryToStartMail()
      await mail?.flushAcks()
    },
    // `signOut()` calls this to learn whether it would erase unsent mail. It reads storage
    // directly, so that it also works if mail has failed to start.
    async describeUnsentMail(getStorage) {
      const { describeUnsentMail } = await loadMail()
      return describeUnsentMail(getStorage('mail'))
    },
  })

  // The router reports a failure to start. We then try again when the client comes online.
  getEdges(host).on('online', (isOnline) => {
    if (isOnline) {
      void router.tryToStartMail()
    }
  })

  void router.tryToStartMail()
}

/**
 * Tells the peers who ask that this tab runs mail (send-calls.ts). This must begin before the rest
 * of mail has loaded, or the client would meanwhile answer that it does not.
 */
function answerProbes({ peers, report }: FeatureHost): void {
  peers.requireRight('mail')

  // A peer asks only once, so it needs the true answer in case we unblock it.
  peers.revealToBlockedPeers()

  peers.onMessage((from, bytes) => {
    const probe = tryDecodeProbe(bytes)
    if (probe === undefined) {
      report.dropped('malformed')
    } else if (probe === 'question') {
      // A peer that gets no answer uses our mailbox anyway, so a failure loses nothing.
      const options = { priority: 'critical', waitsForKeys: true } as const
      peers.send(from, encodeProbe('answer'), options).catch(() => {})
    }
  })
}

/** Loads the rest of mail, and connects it to the client's channels. */
async function startMail(host: FeatureHost, channels: RouterPort): Promise<Mail | undefined> {
  const users = getUsers(host.waypost)

  // The mailbox needs the edge's time and a pass, and neither has to wait for mail's code. A first
  // enrolment brings the pass with it.
  void host.edge.clock.ready()
  const enrolled = users.ready.then(() => getEdges(host).prefetchPass())

  // `users.ready` rejects if the edge refuses this device, which must then not open a mailbox.
  const [code] = await Promise.all([loadMail(), enrolled])
  const device = await users.deviceId()

  if (host.signal.aborted) {
    return undefined
  }

  const mail = new code.Mail({ host, channels, users, device })
  const readStatus = () => mail.status
  host.report.status(readStatus) // This registers the function for `waypost.status()`.
  host.onClose(() => mail.close())

  return mail
}

class ChannelRouter implements MessageRouter {
  readonly #host: FeatureHost
  readonly #channels: RouterPort
  /** All callers share one attempt, which is repeated only if it has failed. */
  readonly #ensureStarted: () => Promise<void>
  readonly #receiving = new SerialQueue()
  #mail: Mail | undefined
  /** Why the last attempt to start mail failed. */
  #startError: unknown
  /** The number of `send` calls that are waiting for mail to start. */
  #waitingCount = 0

  constructor(host: FeatureHost, channels: RouterPort, startMail: StartMail) {
    this.#host = host
    this.#channels = channels
    this.#ensureStarted = lazy(async () => {
      this.#mail = await startMail()
    })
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
    const isRefused = hasErrorCode(problem, 'not-allowed')
    if (isRefused) {
      getEdges(this.#host).forgetRefusal()
    }
  }
}
