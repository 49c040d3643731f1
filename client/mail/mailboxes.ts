// Manages this client's mailboxes. The client has a mailbox at each edge that the application
// configured, and keeps all of them open. An envelope is usually stored at only one edge. If two
// edges store it, the client reads it once and deletes both copies.
//
// The leader (the one tab of this device that handles mail) creates this class. For each mailbox,
// it keeps a socket on which *envelopes* (encrypted messages) arrive, and publishes *prekeys* (the
// public keys that a new sender needs) each time that the socket connects. The *current* edge is
// the first one that works.
//
// protocol/mail/reopening.ts decides when a mailbox that its edge has refused is opened again.

import {
  type DeviceCredentials,
  deviceHeaders,
  deviceSubprotocol,
} from '../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { DAY_MS } from '../../protocol/core/base/units.ts'
import { type DeviceReplacedFrame, mailSubprotocols } from '../../protocol/mail/frames.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../../protocol/mail/limits.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import {
  type ReopeningEffect,
  type ReopeningInput,
  ReopeningMachine,
} from '../../protocol/mail/reopening.ts'
import {
  type Alarm,
  type EdgeAccess,
  type FeatureHost,
  type FeatureSocket,
  MachineRunner,
  nowMs,
  setAlarm,
} from '../core/index.ts'
import {
  type EdgeDirectory,
  getEdges,
  leaseClockMs,
  setLeaseAlarm,
  watchNetwork,
} from '../core/internals.ts'
import type { DeviceReplacement } from '../users/index.ts'
import { MailboxApi } from './mailbox-api.ts'
import { PrekeyPublisher } from './prekeys.ts'
import { restoreSubscription } from './push-subscription.ts'
import type { MailState } from './state.ts'

/**
 * The storage prefix under which we record, for each edge, the time of the last device replacement
 * that we have reported to the application.
 */
const ANNOUNCED = 'announced/'

/**
 * `open` means that other peers can leave messages, which arrive immediately. `failed` means that
 * the last attempt was refused.
 */
export type MailboxState = 'connecting' | 'open' | 'failed'

export interface MailboxesListener {
  /** Called when the current edge refuses the user. */
  denied(error: WaypostError): void
  /** Called when an edge has refused the mailbox's socket. */
  ended(error: WaypostError): void
  deviceReplaced(replacement: DeviceReplacement): void
  /** Called when the mailbox at the current edge connects. */
  opened(): void
  /** Called when a mailbox turns out to be new, or to have lost its contents. */
  emptied(): void
  received(envelopes: readonly ReceivedEnvelope[]): void
}

/** The edges at which other peers' mailboxes can be reached right now. */
export interface MailServers {
  /** In order of preference. */
  readonly apis: readonly MailboxApi[]
  /** False if some edge is unreachable, so a peer's mailbox may be at one that is not listed. */
  readonly areAllReachable: boolean
}

export function listServers(
  { working, configured }: EdgeDirectory,
  getApi: (edge: EdgeAccess) => MailboxApi,
): MailServers {
  const areAllReachable = configured.every((edge) => working.includes(edge))
  return { apis: working.map(getApi), areAllReachable }
}

interface Mailbox {
  readonly edge: EdgeAccess
  readonly api: MailboxApi
  /** Set once the mailboxes have been started. */
  connection?: { readonly socket: FeatureSocket; readonly client: MailboxClient }
  readonly prekeys: PrekeyPublisher
  /** Why the mailbox is disconnected, or why its prekeys are not published. */
  problem?: unknown
  nextPublication?: Alarm
  isConnected: boolean
  /** True when it is connected and its prekeys are published, so that peers can write to it. */
  isOpen: boolean
}

export class Mailboxes {
  readonly #host: FeatureHost
  readonly #listener: MailboxesListener
  readonly #mailboxes = new Map<EdgeAccess, Mailbox>()
  readonly #mailState: MailState
  readonly #device: DeviceCredentials
  readonly #stopWatching: (() => void)[] = []
  /** The machine that paces new attempts after a refusal, and the runner that drives it. */
  readonly #refusals = new ReopeningMachine<Mailbox>()
  readonly #reopening = new MachineRunner<ReopeningInput<Mailbox>, ReopeningEffect<Mailbox>>(
    this.#refusals,
    (effect) => this.#perform(effect),
  )
  #nextRefresh: Alarm | undefined
  #isStarted = false
  #isClosed = false

  constructor(
    host: FeatureHost,
    state: MailState,
    device: DeviceCredentials,
    listener: MailboxesListener,
  ) {
    this.#device = device
    this.#mailState = state
    this.#host = host
    this.#listener = listener
  }

  /** The state of the mailbox at the current edge. */
  get state(): MailboxState {
    const mailbox = this.#current
    if (this.#refusals.isRefused(mailbox)) {
      return 'failed'
    }

    return mailbox.isOpen ? 'open' : 'connecting'
  }

  get problem(): unknown {
    return this.#current.problem
  }

  get servers(): MailServers {
    return listServers(getEdges(this.#host), (edge) => this.#findOrOpen(edge).api)
  }

  start(): void {
    this.#openMissing()
    this.#isStarted = true
    this.#refresh()

    for (const mailbox of this.#mailboxes.values()) {
      this.#connect(mailbox)
    }

    this.#stopWatching.push(
      // The user may have signed in elsewhere before returning to this tab.
      watchNetwork(() => this.#reopenRefused()),
      getEdges(this.#host).on('online', (isOnline) => {
        if (isOnline) {
          // When an edge accepts a room's socket, the client emits this event first and then
          // forgets its earlier refusals. We wait a microtask, so that our attempt comes after
          // both.
          queueMicrotask(() => this.#reopenRefused())
        }
      }),
    )
  }

  /** Call this when the application sends mail, because the user may have signed in again. */
  retryRefused(): void {
    if (this.#refusals.isRefused(this.#current)) {
      getEdges(this.#host).forgetRefusal()
      this.#reopenRefused()
    }
  }

  /**
   * Called when the client has switched to another edge. Aborts the requests to all but the current
   * edge, so that they are retried there.
   */
  edgeMoved(): void {
    if (this.#isClosed) {
      return
    }

    for (const mailbox of this.#mailboxes.values()) {
      if (mailbox !== this.#current) {
        mailbox.api.abort()
      }
    }

    this.#openMissing()

    for (const { connection } of this.#mailboxes.values()) {
      connection?.socket.networkChanged()
    }
  }

  /**
   * Acknowledges envelopes that are now stored on this device, so that the mailboxes delete them,
   * and reports the unreadable ones.
   */
  delete(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    for (const { connection, api } of this.#mailboxes.values()) {
      if (unreadable.length > 0) {
        api.reportUnreadable(this.#mailState.address, unreadable)
      }

      if (connection !== undefined) {
        const { client } = connection
        client.ack(ids.filter((id) => client.held.has(toBase64url(id))))
        client.flush()
      }
    }
  }

  close(): void {
    this.#isClosed = true
    this.#nextRefresh?.cancel()
    this.#reopening.stop()

    for (const stop of this.#stopWatching) {
      stop()
    }

    for (const { connection, api, nextPublication } of this.#mailboxes.values()) {
      nextPublication?.cancel()
      connection?.socket.close()
      api.close()
    }
  }

  /**
   * Runs at the start and then daily, counting the time that the device sleeps. It erases expired
   * keys and rotates the prekeys. Setting the access key again tells the edge that this device is
   * still in use.
   */
  #refresh(): void {
    this.#nextRefresh = setLeaseAlarm(leaseClockMs() + DAY_MS, () => this.#refresh())
    this.#mailState.eraseExpiredKeys().catch(this.#host.report.failure('erasing expired keys'))

    for (const mailbox of this.#mailboxes.values()) {
      mailbox.prekeys.isAccessKeyDue = true
      if (mailbox.isConnected) {
        void this.#publish(mailbox)
      }
    }
  }

  get #current(): Mailbox {
    const { working, configured } = getEdges(this.#host)
    return this.#findOrOpen((working[0] ?? configured[0]) as EdgeAccess)
  }

  /**
   * Opens a mailbox at every edge that is configured or in use. A mailbox at a discovered edge
   * stays open after the client has left that edge.
   */
  #openMissing(): void {
    const { working, configured } = getEdges(this.#host)
    for (const edge of [...configured, ...working]) {
      this.#findOrOpen(edge)
    }
  }

  #findOrOpen(edge: EdgeAccess): Mailbox {
    const known = this.#mailboxes.get(edge)
    if (known !== undefined) {
      return known
    }

    const denied = (error: WaypostError) => {
      const isCurrent = edge === getEdges(this.#host).working[0]
      if (isCurrent) {
        this.#listener.denied(error)
      }
    }

    const api = new MailboxApi(edge, denied, this.#device)
    const restorePush = () =>
      restoreSubscription(this.#host, edge, this.#device).catch(
        this.#host.report.failure('restoring the push subscription'),
      )
    const mailbox: Mailbox = {
      edge,
      api,
      prekeys: new PrekeyPublisher(this.#mailState, api, {
        restoreSettings: restorePush,
        emptied: () => this.#listener.emptied(),
      }),
      isConnected: false,
      isOpen: false,
    }

    this.#mailboxes.set(edge, mailbox)

    if (this.#isClosed) {
      api.close()
    } else if (this.#isStarted) {
      this.#connect(mailbox)
    }

    return mailbox
  }

  /** Opens a new socket to the mailbox, and publishes prekeys each time that it connects. */
  #connect(mailbox: Mailbox): void {
    const socket: FeatureSocket = mailbox.edge.createSocket({
      path: `v1/mailboxes/${this.#host.self.id}?device=${this.#device.id}`,
      subprotocols: (pass) => [
        ...mailSubprotocols(client.connecting(), pass),
        deviceSubprotocol(this.#device),
      ],
      leaseHeaders: deviceHeaders(this.#device),
      received: (bytes) => client.receive(bytes),
      passWanted: () => client.requestPass(),
      lost: () => markLost(mailbox, socket.cause),
      ended: (error, reason) => {
        const isRemoved = reason === 'device-removed'
        const cause = isRemoved ? identityError(reason, 'this device has been removed') : error
        this.#listener.ended(cause)

        markLost(mailbox, socket.cause ?? `the connection to the mailbox ended: ${reason}`)
        this.#reopening.dispatch({ kind: 'refused', mailbox, reason })
      },
    })

    const client = new MailboxClient(socket, {
      ready: (_stored, prekeysLeft) => {
        if (mailbox === this.#current) {
          this.#listener.opened()
        }

        this.#reopening.dispatch({ kind: 'accepted', mailbox })
        mailbox.isConnected = true
        mailbox.prekeys.stock = { signedPrekey: undefined, oneTimeLeft: prekeysLeft }
        void this.#publish(mailbox)
      },
      received: (envelopes) => this.#listener.received(envelopes),
      prekeysLeft: (left) => {
        mailbox.prekeys.stock.oneTimeLeft = left
        void this.#publish(mailbox)
      },
      signedPrekey: (publicKey) => {
        mailbox.prekeys.stock.signedPrekey = publicKey
      },
      deviceReplaced: (frame) => {
        this.#mailState
          .exclusively(() => this.#announceOnce(mailbox.edge, frame))
          .catch(this.#host.report.failure('announcing a replaced device'))
      },
      dropped: (reason) => this.#host.report.dropped(reason),
    })

    mailbox.connection = { socket, client }
    socket.start()
  }

  #reopenRefused(): void {
    this.#reopening.dispatch({ kind: 'retryNow' })
  }

  #perform(effect: ReopeningEffect<Mailbox>): void {
    if (effect.kind === 'forgetRefusal') {
      getEdges(this.#host).forgetRefusal()
    } else if (!this.#isClosed) {
      this.#connect(effect.mailbox)
    }
  }

  /**
   * Tells the application that one of the user's devices has been replaced. The edge repeats this
   * notice on every connection, so we store its time and report each one only once. Notices from
   * edges that the application did not configure are ignored.
   */
  async #announceOnce(edge: EdgeAccess, { atMs, device, by }: DeviceReplacedFrame): Promise<void> {
    const { storage } = this.#mailState
    const key = ANNOUNCED + toBase64url(utf8(edge.url.href))
    const announced = await storage.get(key)
    const isKnown = announced !== undefined && atMs <= t.decode(t.u48, announced)
    if (isKnown || !getEdges(this.#host).configured.includes(edge)) {
      return
    }

    this.#listener.deviceReplaced({ device, by, at: new Date(atMs) })
    await storage.commit(new Map([[key, t.encode(t.u48, atMs)]]))
  }

  /**
   * Publishes prekeys, retrying with backoff. A mailbox does not count as open until its prekeys
   * are published, because new senders need them to write to it.
   */
  async #publish(mailbox: Mailbox, retries = 0): Promise<void> {
    mailbox.nextPublication?.cancel()

    const problem = await mailbox.prekeys.publish().catch((problem: unknown) => problem)
    if (!mailbox.isConnected || this.#isClosed) {
      return // The next connection publishes again.
    }

    mailbox.problem = problem
    mailbox.isOpen = problem === undefined
    mailbox.nextPublication?.cancel()

    if (mailbox.isOpen) {
      return
    }

    const delayMs = backoffMs(retries, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
    const retry = () => void this.#publish(mailbox, retries + 1)
    mailbox.nextPublication = setAlarm(nowMs() + delayMs, retry)
  }
}

function markLost(mailbox: Mailbox, problem: unknown): void {
  mailbox.problem = problem
  mailbox.nextPublication?.cancel()
  mailbox.isConnected = false
  mailbox.isOpen = false
}
