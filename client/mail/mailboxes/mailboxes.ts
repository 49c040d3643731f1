// Keeps the leader connected to all of this device's mailboxes. There is one at each edge that the
// application configured, and at any other edge that the client has used since it started. An
// envelope is usually stored at only one edge. If two edges store it, the client reads it once and
// deletes both copies. The current edge is the first one that works, or the first configured one if
// none does.
//
// When an edge refuses a mailbox's socket, two places remember it. `ReopeningMachine` decides when
// that mailbox connects again. The client's core fails new sockets without asking the edge, until
// its record of the refusal is cleared.

import {
  type DeviceCredentials,
  deviceHeaders,
  deviceSubprotocol,
} from '../../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { DAY_MS, MIB } from '../../../protocol/core/base/units.ts'
import type { SocketEnd } from '../../../protocol/core/reconnecting-socket/types.ts'
import { isReplayListFull } from '../../../protocol/mail/crypto/prekeys.ts'
import { type DeviceReplacedFrame, mailSubprotocols } from '../../../protocol/mail/frames.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../../../protocol/mail/limits.ts'
import { MailboxClient, type ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'
import {
  type ReopeningEffect,
  type ReopeningInput,
  ReopeningMachine,
} from '../../../protocol/mail/reopening.ts'
import type { DeviceReplacement } from '../../features/users/index.ts'
import {
  type Alarm,
  type EdgeAccess,
  type FeatureHost,
  type FeatureSocket,
  getEdges,
  leaseClockMs,
  MachineRunner,
  nowMs,
  setAlarm,
  setLeaseAlarm,
  startAfterVisible,
  watchNetwork,
} from '../../host/index.ts'
import { PrekeyPublisher } from '../keys/prekeys.ts'
import type { MailState } from '../keys/state.ts'
import { restoreSubscription } from '../push-subscription.ts'
import {
  type Answer,
  MailboxApi,
  type MailboxRequest,
  mailboxPath,
  readOpaqueToken,
} from './mailbox-api.ts'

/**
 * The storage prefix under which we record, for each edge, the time of the last device replacement
 * that we have reported to the application.
 */
const ANNOUNCED_PREFIX = 'announced/'

/**
 * `open` means that other peers can leave messages, which arrive immediately. `failed` means that
 * the last attempt was refused.
 */
export type MailboxState = 'connecting' | 'open' | 'failed'

export interface MailboxesListener {
  /** Called when the first working edge denies the user access. */
  onUserDenied(error: WaypostError): void
  /** Called when an edge has refused the mailbox's socket. */
  onSocketRefused(error: WaypostError): void
  onDeviceReplaced(replacement: DeviceReplacement): void
  /** Called when the mailbox at the current edge connects. */
  onConnected(): void
  /** Called when a mailbox turns out to be new, or to have lost its contents. */
  onEmptied(): void
  onEnvelopes(envelopes: readonly ReceivedEnvelope[]): void
}

/** The edges at which other peers' mailboxes can be reached right now. */
export interface ReachableEdges {
  /** In order of preference. */
  readonly apis: readonly MailboxApi[]
  /** False if some edge is unreachable, so a peer's mailbox may be at one that is not listed. */
  readonly areAllReachable: boolean
}

export class Mailboxes {
  readonly #host: FeatureHost
  readonly #listener: MailboxesListener
  readonly #mailboxes = new Map<EdgeAccess, OwnMailbox>()
  readonly #mailState: MailState
  readonly #device: DeviceCredentials
  readonly #stopWatching: (() => void)[] = []
  /** Decides when to try again after an edge has refused a mailbox's socket. */
  readonly #reopeningMachine = new ReopeningMachine<OwnMailbox>()
  readonly #reopeningRunner = new MachineRunner<
    ReopeningInput<OwnMailbox>,
    ReopeningEffect<OwnMailbox>
  >(this.#reopeningMachine, (effect) => this.#perform(effect))
  #nextRefresh: Alarm | undefined
  #phase: 'created' | 'started' | 'closed' = 'created'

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
    const mailbox = this.#currentMailbox()
    if (this.#reopeningMachine.isRefused(mailbox)) {
      return 'failed'
    }

    return mailbox.isReady ? 'open' : 'connecting'
  }

  get problem(): unknown {
    return this.#currentMailbox().problem
  }

  get edges(): ReachableEdges {
    const { working, configured } = getEdges(this.#host)
    const areAllReachable = configured.every((edge) => working.includes(edge))

    return { apis: working.map((edge) => this.#ensureMailbox(edge).api), areAllReachable }
  }

  /** Visits our envelopes of one priority at all working edges. Resolves to true if it saw all. */
  async scan(priority: Priority, visit: EnvelopeVisitor): Promise<boolean> {
    const { working } = getEdges(this.#host)
    const scans = working.map((edge) => this.#ensureMailbox(edge).scan(priority, visit))
    const reachedEnd = await Promise.all(scans)

    return working.length > 0 && !reachedEnd.includes(false)
  }

  start(): void {
    this.#createMissingMailboxes()
    this.#refreshKeys()

    // From now on, a mailbox connects as soon as it is created.
    this.#phase = 'started'
    for (const mailbox of this.#mailboxes.values()) {
      mailbox.connect()
    }

    this.#stopWatching.push(
      // The user may have signed in elsewhere before returning to this tab.
      watchNetwork(() => this.#reconnectRefused()),
      getEdges(this.#host).on('online', (isOnline) => {
        if (isOnline) {
          // An edge has accepted another socket, so it may accept ours too. We wait a microtask,
          // because the core clears its refusal only after it has emitted this event.
          queueMicrotask(() => this.#reconnectRefused())
        }
      }),
    )
  }

  /** Call this when the application sends mail, because the user may have signed in again. */
  retryIfRefused(): void {
    if (this.#reopeningMachine.isRefused(this.#currentMailbox())) {
      getEdges(this.#host).forgetRefusal()
      this.#reconnectRefused()
    }
  }

  /**
   * Called when the client has switched to another edge. Aborts the requests to all but the current
   * edge, so that they are retried there.
   */
  switchEdge(): void {
    if (this.#phase === 'closed') {
      return
    }

    for (const mailbox of this.#mailboxes.values()) {
      if (mailbox !== this.#currentMailbox()) {
        mailbox.api.abort()
      }
    }

    this.#createMissingMailboxes()

    for (const mailbox of this.#mailboxes.values()) {
      mailbox.onNetworkChange()
    }
  }

  /**
   * Acknowledges envelopes that are now stored on this device, so that the mailboxes delete them,
   * and reports the unreadable ones.
   */
  acknowledge(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    // If these envelopes have filled our list of sessions that began without a one-time prekey,
    // further such senders need a new signed prekey.
    const needsNewPrekey = isReplayListFull(this.#mailState.prekeys)

    for (const mailbox of this.#mailboxes.values()) {
      mailbox.acknowledge(ids, unreadable)

      if (needsNewPrekey) {
        mailbox.refreshKeys()
      }
    }
  }

  close(): void {
    this.#phase = 'closed'
    this.#nextRefresh?.cancel()
    this.#reopeningRunner.stop()

    for (const stop of this.#stopWatching) {
      stop()
    }

    for (const mailbox of this.#mailboxes.values()) {
      mailbox.close()
    }
  }

  /**
   * Erases our expired keys, and renews those that each mailbox hands out to senders. Runs at the
   * start and then daily. Unlike an ordinary timer, a lease alarm also counts the time asleep.
   */
  #refreshKeys(): void {
    this.#nextRefresh = setLeaseAlarm(leaseClockMs() + DAY_MS, async () => {
      // After a sleep, the edge's clock still shows the old date, at which no key has expired.
      await this.#host.edge.clock.synchronize()

      if (this.#phase !== 'closed') {
        this.#refreshKeys()
      }
    })

    this.#mailState.eraseExpiredKeys().catch(this.#host.report.failure('erasing expired keys'))

    for (const mailbox of this.#mailboxes.values()) {
      mailbox.refreshKeys()
    }
  }

  #currentMailbox(): OwnMailbox {
    const { working, configured } = getEdges(this.#host)
    return this.#ensureMailbox((working[0] ?? configured[0]) as EdgeAccess)
  }

  #createMissingMailboxes(): void {
    const { working, configured } = getEdges(this.#host)
    for (const edge of [...configured, ...working]) {
      this.#ensureMailbox(edge)
    }
  }

  /** Edges can appear at any time, so a new mailbox is brought into our current phase. */
  #ensureMailbox(edge: EdgeAccess): OwnMailbox {
    const known = this.#mailboxes.get(edge)
    if (known !== undefined) {
      return known
    }

    const mailbox: OwnMailbox = new OwnMailbox(this.#host, edge, this.#mailState, this.#device, {
      onUserDenied: (error) => this.#onUserDenied(edge, error),
      onConnected: () => this.#onConnected(mailbox),
      onSocketRefused: (error, reason) => this.#onSocketRefused(mailbox, error, reason),
      onEmptied: this.#listener.onEmptied,
      onEnvelopes: this.#listener.onEnvelopes,
      onDeviceReplaced: (frame) => {
        this.#mailState
          .exclusively(() => this.#announceOnce(edge, frame))
          .catch(this.#host.report.failure('announcing a replaced device'))
      },
    })
    this.#mailboxes.set(edge, mailbox)

    if (this.#phase === 'closed') {
      mailbox.close()
    } else if (this.#phase === 'started') {
      mailbox.connect()
    }

    return mailbox
  }

  /** A denial fails all queued mail, so it counts only from the edge that the mail would go to. */
  #onUserDenied(edge: EdgeAccess, error: WaypostError): void {
    const [firstWorkingEdge] = getEdges(this.#host).working
    if (edge === firstWorkingEdge) {
      this.#listener.onUserDenied(error)
    }
  }

  #onConnected(mailbox: OwnMailbox): void {
    if (mailbox === this.#currentMailbox()) {
      this.#listener.onConnected()
    }

    this.#reopeningRunner.dispatch({ kind: 'accepted', mailbox })
  }

  #onSocketRefused(mailbox: OwnMailbox, error: WaypostError, reason: SocketEnd): void {
    const isRemoved = reason === 'device-removed'
    this.#listener.onSocketRefused(
      isRemoved ? identityError(reason, 'this device has been removed') : error,
    )
    this.#reopeningRunner.dispatch({ kind: 'refused', mailbox, reason })
  }

  #reconnectRefused(): void {
    this.#reopeningRunner.dispatch({ kind: 'retryNow' })
  }

  #perform(effect: ReopeningEffect<OwnMailbox>): void {
    if (effect.kind === 'allowTokenRetry') {
      getEdges(this.#host).forgetRefusal()
    } else if (this.#phase !== 'closed') {
      effect.mailbox.connect()
    }
  }

  /**
   * Tells the application that one of the user's devices has been replaced. The edge repeats this
   * notice on every connection, so we store its time and report each one only once. Notices from
   * edges that the application did not configure are ignored.
   */
  async #announceOnce(edge: EdgeAccess, { atMs, device, by }: DeviceReplacedFrame): Promise<void> {
    const { storage } = this.#mailState
    const key = ANNOUNCED_PREFIX + toBase64url(utf8(edge.url.href))
    const announced = await storage.get(key)
    const wasAnnounced = announced !== undefined && atMs <= t.decode(t.u48, announced)
    if (wasAnnounced || !getEdges(this.#host).configured.includes(edge)) {
      return
    }

    this.#listener.onDeviceReplaced({ device, by, at: new Date(atMs) })
    await storage.commit(new Map([[key, t.encode(t.u48, atMs)]]))
  }
}

// ---- the mailbox at one edge --------------------------------------------------------------------

/** A page of a mailbox's contents has up to 1 MiB of envelopes, which base64url makes larger. */
const PAGE_BYTES_MAX = 2 * MIB

/** Even the largest mailbox has fewer pages than this. */
const SCAN_PAGES_MAX = 4_096

interface OwnMailboxListener
  extends Pick<MailboxesListener, 'onUserDenied' | 'onConnected' | 'onEmptied' | 'onEnvelopes'> {
  /** The edge has refused the socket, which will not reconnect by itself. */
  onSocketRefused(error: WaypostError, reason: SocketEnd): void
  onDeviceReplaced(frame: DeviceReplacedFrame): void
}

export type EnvelopeVisitor = (envelope: Uint8Array) => Promise<unknown>

type Status =
  /** `problem` says why the last connection ended. */
  | { readonly kind: 'disconnected'; readonly problem?: unknown }
  /** Connected, but the prekeys are not published yet. `problem` is the latest failure. */
  | { readonly kind: 'publishing'; readonly problem: unknown }
  /** Peers can write to the mailbox. */
  | { readonly kind: 'ready'; readonly problem?: undefined }
  | { readonly kind: 'closed'; readonly problem?: undefined }

/** Keeps the socket on which envelopes arrive, and publishes our prekeys on each connection. */
class OwnMailbox {
  /** Makes the requests to all mailboxes at this edge. */
  readonly api: MailboxApi
  readonly #host: FeatureHost
  readonly #edge: EdgeAccess
  readonly #device: DeviceCredentials
  readonly #listener: OwnMailboxListener
  readonly #prekeys: PrekeyPublisher
  #connection: { readonly socket: FeatureSocket; readonly client: MailboxClient } | undefined
  #publishRetry: Alarm | undefined
  #status: Status = { kind: 'disconnected' }

  constructor(
    host: FeatureHost,
    edge: EdgeAccess,
    state: MailState,
    device: DeviceCredentials,
    listener: OwnMailboxListener,
  ) {
    this.#host = host
    this.#edge = edge
    this.#device = device
    this.#listener = listener

    this.api = new MailboxApi(host, edge, listener.onUserDenied)

    this.#prekeys = new PrekeyPublisher(state, {
      uploadPrekeys: (publication) =>
        this.#upload('prekeys', 'application/octet-stream', publication as Uint8Array<ArrayBuffer>),
      // The holders of the key may write freely, and `strangers` with a login or a proof of work.
      uploadAccessKey: (key) => {
        const rules = { keys: [toBase64url(key)], strangers: true }
        return this.#upload('access', 'application/json', JSON.stringify(rules))
      },
      restoreSettings: () =>
        restoreSubscription(host, edge, device).catch(
          host.report.failure('restoring the push subscription'),
        ),
      onEmptied: listener.onEmptied,
    })
  }

  get isReady(): boolean {
    return this.#status.kind === 'ready'
  }

  get problem(): unknown {
    return this.#status.problem
  }

  get #isConnected(): boolean {
    return this.#status.kind === 'publishing' || this.#status.kind === 'ready'
  }

  /** Opens a new socket, which reconnects by itself until the edge refuses it. */
  connect(): void {
    // The socket and its `client` need each other. No callback runs before `socket.start()`, so the
    // callbacks can use the client that is created below.
    const socket: FeatureSocket = this.#edge.createSocket({
      path: `v1/mailboxes/${this.#host.self.id}?device=${this.#device.id}`,
      subprotocols: (pass) => [
        ...mailSubprotocols(client.beginConnection(), pass),
        deviceSubprotocol(this.#device),
      ],
      leaseHeaders: deviceHeaders(this.#device),
      onMessage: (bytes) => client.receive(bytes),
      requestPass: () => client.requestPass(),
      onLost: () => this.#onDisconnected(socket.cause),
      onEnd: (error, reason) => {
        this.#onDisconnected(socket.cause ?? `the connection to the mailbox ended: ${reason}`)
        this.#listener.onSocketRefused(error, reason)
      },
    })

    const client = this.#createClient(socket)
    this.#connection = { socket, client }
    startAfterVisible(this.#host.waypost, () => socket.start())
  }

  onNetworkChange(): void {
    this.#connection?.socket.networkChanged()
  }

  /** Acknowledges the envelopes that came from this mailbox, and reports the unreadable ones. */
  acknowledge(ids: readonly Uint8Array[], unreadable: readonly Uint8Array[]): void {
    // A failed report is not repeated, because we report the sender's next unreadable envelope too.
    if (unreadable.length > 0) {
      const path = `messages/${unreadable.map(toBase64url).join()}?unreadable=1`
      void this.#request(path, { method: 'DELETE' })
    }

    if (this.#connection !== undefined) {
      const { client } = this.#connection
      const idsFromThisMailbox = ids.filter((id) => client.held.has(toBase64url(id)))
      client.ack(idsFromThisMailbox)
      client.flush()
    }
  }

  /**
   * Rotates the prekeys if that is due. It also uploads the mailbox's access key
   * again, which tells the edge that this device is still in use.
   */
  refreshKeys(): void {
    this.#prekeys.markAccessKeyDue()
    if (this.#isConnected) {
      void this.#publish()
    }
  }

  /**
   * Visits the envelopes of one priority, without deleting them. Resolves to false if it could not
   * read them all.
   */
  async scan(priority: Priority, visit: EnvelopeVisitor): Promise<boolean> {
    let path = 'messages'

    for (let page = 0; page < SCAN_PAGES_MAX; page++) {
      const { body, code } = await this.#request(path, { bytesMax: PAGE_BYTES_MAX })
      if (!Array.isArray(body.messages)) {
        // A mailbox that does not exist has nothing that we could have missed.
        return code === 'no-such-mailbox'
      }

      for (const message of body.messages.filter((entry) => entry?.priority === priority)) {
        await visit(fromBase64url(String(message.envelope)) ?? new Uint8Array())
      }

      if (body.more !== true) {
        return true
      }

      path = `messages?cursor=${readOpaqueToken(body.cursor) ?? ''}`
    }

    return false
  }

  close(): void {
    this.#status = { kind: 'closed' }
    this.#publishRetry?.cancel()
    this.#connection?.socket.close()
    this.api.close()
  }

  #createClient(socket: FeatureSocket): MailboxClient {
    return new MailboxClient(socket, {
      onReady: (_envelopeCount, prekeysLeft) => this.#onConnected(prekeysLeft),
      onPrekeysLow: (prekeysLeft) => {
        this.#prekeys.recordOneTimeLeft(prekeysLeft)
        void this.#publish()
      },
      onSignedPrekey: (publicKey) => this.#prekeys.recordSignedPrekey(publicKey),
      onEnvelopes: this.#listener.onEnvelopes,
      onDeviceReplaced: this.#listener.onDeviceReplaced,
      onDrop: (reason) => this.#host.report.dropped(reason),
    })
  }

  /** `prekeysLeft` is the number of one-time prekeys that the mailbox still has. */
  #onConnected(prekeysLeft: number): void {
    this.#listener.onConnected()
    this.#setStatus({ kind: 'publishing', problem: this.problem })
    this.#prekeys.beginConnection(prekeysLeft)
    void this.#publish()
  }

  #onDisconnected(problem: unknown): void {
    this.#publishRetry?.cancel()
    this.#setStatus({ kind: 'disconnected', problem })
  }

  /** Publishes the prekeys, and retries with backoff for as long as the socket is connected. */
  async #publish(retries = 0): Promise<void> {
    this.#publishRetry?.cancel()

    let status: Status = { kind: 'ready' }
    try {
      await this.#prekeys.publish()
    } catch (problem) {
      status = { kind: 'publishing', problem }
    }

    if (!this.#isConnected) {
      return // The next connection publishes again.
    }

    this.#setStatus(status)

    // Another call may have scheduled a retry while we were waiting. Our result is newer.
    this.#publishRetry?.cancel()

    if (status.kind !== 'ready') {
      const delayMs = backoffMs(retries, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
      this.#publishRetry = setAlarm(nowMs() + delayMs, () => void this.#publish(retries + 1))
    }
  }

  async #upload(path: 'prekeys' | 'access', type: string, body: string | Uint8Array<ArrayBuffer>) {
    const init = { method: 'PUT', headers: { 'Content-Type': type }, body }
    const { isSuccess, problem, cause } = await this.#request(path, init)

    if (!isSuccess) {
      const what = path === 'access' ? 'access keys' : path
      throw new Error(`could not publish the ${what}: ${problem}`, { cause })
    }
  }

  /** Each request to our own mailbox proves which of the identity's devices we are. */
  #request(path: string, init: MailboxRequest): Promise<Answer> {
    const fullPath = mailboxPath(this.#host.self.id, path, this.#device.id)
    const headers = { ...init.headers, ...deviceHeaders(this.#device) }

    return this.api.request(fullPath, { ...init, headers })
  }

  #setStatus(status: Status): void {
    if (this.#status.kind !== 'closed') {
      this.#status = status
    }
  }
}
