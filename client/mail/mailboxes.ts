// Manages this client's mailboxes. The client has a mailbox at each edge that the application
// configured, and keeps all of them open. An envelope is usually stored at only one edge. If two
// edges store it, the client reads it once and deletes both copies.

import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { mailSubprotocols } from '../../protocol/mail/frames.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../../protocol/mail/limits.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../protocol/mail/mailbox-client.ts'
import {
  type Alarm,
  type EdgeAccess,
  type FeatureHost,
  type FeatureSocket,
  nowMs,
  setAlarm,
} from '../core/index.ts'
import { MailboxApi } from './mailbox-api.ts'
import { PrekeyPublisher } from './prekeys.ts'
import type { MailState } from './state.ts'
import { PUBLISHED } from './storage.ts'

/** How often a device that stays connected notifies the edge that it is still in use. */
const MAIL_DEVICE_REFRESH_MS = 24 * 3_600_000

/**
 * `open` means that other peers can leave messages, which arrive immediately. `superseded` means
 * that the identity has too many devices, and a new device has evicted this one.
 */
export type MailboxState = 'connecting' | 'open' | 'superseded' | 'failed'

export interface MailboxesListener {
  /** Called when the current edge refuses the user. */
  denied(error: WaypostError): void
  /** Called when an edge has closed the mailbox's socket for good. */
  ended(error: WaypostError): void
  /** Called when the mailbox at the current edge connects. */
  opened(): void
  received(envelopes: readonly ReceivedEnvelope[]): void
}

/** The edges at which other peers' mailboxes can be reached right now. */
export interface MailServers {
  /** In order of preference. */
  readonly apis: readonly MailboxApi[]
  /**
   * False if some edge is unreachable, so a peer's mailbox may be at an edge that is not listed.
   */
  readonly areAll: boolean
}

export function serversOf(
  { working, configured }: FeatureHost['edges'],
  apiOf: (edge: EdgeAccess) => MailboxApi,
): MailServers {
  return { apis: working.map(apiOf), areAll: configured.every((edge) => working.includes(edge)) }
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
  /**
   * True when the mailbox is connected and its prekeys are published, so other peers can write to
   * it.
   */
  isOpen: boolean
  ended: 'superseded' | 'failed' | undefined
}

export class Mailboxes {
  readonly #host: FeatureHost
  readonly #listener: MailboxesListener
  readonly #mailboxes = new Map<EdgeAccess, Mailbox>()
  readonly #mailState: MailState
  readonly #ownQuery: string
  #refreshTimer: ReturnType<typeof setInterval> | undefined
  #isStarted = false
  #isClosed = false

  constructor(host: FeatureHost, state: MailState, ownQuery: string, listener: MailboxesListener) {
    this.#ownQuery = ownQuery
    this.#mailState = state
    this.#host = host
    this.#listener = listener
  }

  /** The state of the mailbox at the current edge. */
  get state(): MailboxState {
    const { isOpen, ended } = this.#current
    return ended ?? (isOpen ? 'open' : 'connecting')
  }

  get problem(): unknown {
    return this.#current.problem
  }

  get servers(): MailServers {
    return serversOf(this.#host.edges, (edge) => this.#at(edge).api)
  }

  start(): void {
    this.#addMissing()
    this.#isStarted = true
    this.#refresh()
    this.#refreshTimer = setInterval(() => this.#refresh(), MAIL_DEVICE_REFRESH_MS)
    for (const mailbox of this.#mailboxes.values()) this.#connect(mailbox)
  }

  /** Aborts requests to the other edges, so that they are retried at the current one. */
  edgeMoved(): void {
    if (this.#isClosed) return
    for (const mailbox of this.#mailboxes.values())
      if (mailbox !== this.#current) mailbox.api.abort()
    this.#addMissing()
    for (const { connection } of this.#mailboxes.values()) connection?.socket.networkChanged()
  }

  /**
   * Acknowledges envelopes that are now stored on this device, so that the mailboxes delete them,
   * and reports the unreadable ones.
   */
  delete(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    for (const { connection, api } of this.#mailboxes.values()) {
      if (unreadable.length > 0) api.reportUnreadable(this.#mailState.address, unreadable)
      connection?.client.ack(ids.filter((id) => connection.client.held.has(toBase64url(id))))
      connection?.client.flush()
    }
  }

  close(): void {
    this.#isClosed = true
    clearInterval(this.#refreshTimer)
    for (const { connection, api, nextPublication } of this.#mailboxes.values()) {
      nextPublication?.cancel()
      connection?.socket.close()
      api.close()
    }
  }

  /**
   * Runs at the start and then daily. It erases expired keys, and sets the access key again at each
   * open mailbox, which keeps this device in the edge's device list. A failure is only counted,
   * because the edge lists a device for a month.
   */
  #refresh(): void {
    const { address, accessKey } = this.#mailState
    this.#mailState.eraseExpiredKeys().catch(this.#host.reportFailure('erasing expired keys'))
    for (const { api, isOpen } of this.#mailboxes.values())
      if (isOpen)
        api
          .setAccessKey(address, accessKey)
          .catch(this.#host.reportFailure('refreshing the access key'))
  }

  get #current(): Mailbox {
    const { working, configured } = this.#host.edges
    return this.#at((working[0] ?? configured[0]) as EdgeAccess)
  }

  /**
   * Opens a mailbox at every edge that is configured or in use. A mailbox at a discovered edge
   * stays open after the client has left that edge.
   */
  #addMissing(): void {
    const { working, configured } = this.#host.edges
    for (const edge of [...configured, ...working]) this.#at(edge)
  }

  #at(edge: EdgeAccess): Mailbox {
    const known = this.#mailboxes.get(edge)
    if (known !== undefined) return known
    const { configured } = this.#host.edges
    const denied = (error: WaypostError) =>
      edge === this.#host.edges.working[0] && this.#listener.denied(error)
    const api = new MailboxApi(edge, denied, this.#ownQuery)
    const published =
      edge === configured[0] ? undefined : PUBLISHED + toBase64url(utf8(edge.url.href))
    const mailbox: Mailbox = {
      edge,
      api,
      prekeys: new PrekeyPublisher(this.#mailState, api, published),
      isConnected: false,
      isOpen: false,
      ended: undefined,
    }
    this.#mailboxes.set(edge, mailbox)
    if (this.#isClosed) api.close()
    else if (this.#isStarted) this.#connect(mailbox)
    return mailbox
  }

  #connect(mailbox: Mailbox): void {
    const socket: FeatureSocket = mailbox.edge.createSocket({
      path: `v1/mailboxes/${this.#host.self.id}?${this.#ownQuery}`,
      subprotocols: (pass) => mailSubprotocols(client.connecting(), pass),
      received: (bytes) => client.receive(bytes),
      passWanted: () => client.requestPass(),
      lost: () => markLost(mailbox, undefined, socket.cause),
      ended: (error, reason) => {
        this.#listener.ended(
          reason === 'device-removed'
            ? identityError(reason, 'this device has been removed')
            : error,
        )
        const problem = socket.cause ?? `the connection to the mailbox ended: ${reason}`
        markLost(mailbox, reason === 'superseded' ? 'superseded' : 'failed', problem)
      },
    })
    const client = new MailboxClient(socket, {
      ready: (_stored, prekeysLeft) => {
        if (mailbox === this.#current) this.#listener.opened()
        void this.#publish(mailbox, prekeysLeft)
      },
      received: (envelopes) => this.#listener.received(envelopes),
      prekeysLeft: (left) => void this.#publish(mailbox, left),
      signedPrekey: (publicKey) => {
        mailbox.prekeys.reported = publicKey
      },
      dropped: (reason) => this.#host.dropped(reason),
    })
    mailbox.connection = { socket, client }
    socket.start()
  }

  /**
   * Publishes prekeys, retrying with backoff. A mailbox does not count as open until its prekeys
   * are published, because new senders need them to write to it.
   */
  async #publish(mailbox: Mailbox, prekeysLeft: number, retries = 0): Promise<void> {
    mailbox.isConnected = true
    mailbox.nextPublication?.cancel()
    const problem = await mailbox.prekeys.publish(prekeysLeft).catch((problem: unknown) => problem)
    if (!mailbox.isConnected || this.#isClosed) return // The next connection publishes again.
    mailbox.problem = problem
    mailbox.isOpen = problem === undefined
    mailbox.nextPublication?.cancel()
    if (mailbox.isOpen) return
    const retry = () => void this.#publish(mailbox, prekeysLeft, retries + 1)
    mailbox.nextPublication = setAlarm(
      nowMs() + backoffMs(retries, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS),
      retry,
    )
  }
}

function markLost(mailbox: Mailbox, ended: Mailbox['ended'], problem: unknown): void {
  mailbox.problem = problem
  mailbox.nextPublication?.cancel()
  mailbox.isConnected = false
  mailbox.isOpen = false
  mailbox.ended = ended
}
