// Keeps the leader connected to all of this device's mailboxes. There is one at each edge that the
// application configured, and at any other edge that the client has used since it started. An
// envelope is usually stored at only one edge. If two edges store it, the client reads it once and
// deletes both copies. The current edge is the first one that works, or the first configured one if
// none does.
//
// When an edge refuses a mailbox's socket, two places remember it. `ReopeningMachine` decides when
// that mailbox connects again. The client's core fails new sockets without asking the edge, until
// its record of the refusal is cleared.

import type { DeviceCredentials } from '../../../protocol/core/access/device-key.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import * as t from '../../../protocol/core/base/codec.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import type { SocketEnd } from '../../../protocol/core/reconnecting-socket/types.ts'
import { isReplayListFull } from '../../../protocol/mail/crypto/replay-list.ts'
import type { DeviceReplacedFrame } from '../../../protocol/mail/frames.ts'
import type { ReceivedEnvelope } from '../../../protocol/mail/mailbox-client.ts'
import {
  type ReopeningEffect,
  type ReopeningInput,
  ReopeningMachine,
} from '../../../protocol/mail/reopening.ts'
import { type Alarm, type EdgeAccess, type FeatureHost, MachineRunner } from '../../core/index.ts'
import { getEdges, leaseClockMs, setLeaseAlarm, watchNetwork } from '../../core/internals.ts'
import type { DeviceReplacement } from '../../users/index.ts'
import type { MailState } from '../keys/state.ts'
import type { MailboxApi } from './mailbox-api.ts'
import { type EnvelopeVisitor, OwnMailbox } from './own-mailbox.ts'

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
    this.#nextRefresh = setLeaseAlarm(leaseClockMs() + DAY_MS, () => this.#refreshKeys())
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
      onEmptied: () => this.#listener.onEmptied(),
      onEnvelopes: (envelopes) => this.#listener.onEnvelopes(envelopes),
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
