// Tracks each outgoing message until a link or a mailbox has it, and keeps messages in order across
// the two paths.
//
// A message to a connected peer is sent over the link, while the outbox holds back a copy. That
// copy is released to the mailbox if the peer leaves or the link stalls, and the peer drops
// whichever copy arrives second. Only the leading tab has an outbox, so a follower hands its
// messages to the leader, and hands them over again whenever a new leader is elected.
//
// Each path preserves order on its own, but a link is faster than a mailbox. So while the peer has
// an unread message that only the mailbox carries, later messages of that priority stay off the
// link. They are sent over the link if the `read` receipt arrives in time. If it does not, they
// also go through the mailbox. Unread messages are listed in storage, so this rule also covers mail
// that was sent before a reload.
//
// A sender that is faster than the mailbox always has unread mail, so waiting for all of it to be
// read would keep that sender off the link for good. Instead, each `read` receipt lets the link
// take over the backlog: it carries all unread messages again, in order, provided that we still
// have every one of them.
//
// A peer with several devices gets everything by mail. A link reaches only one device, and the
// other devices would receive their copies late, with no way to order them relative to other mail.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  MAIL_DEVICES_WAIT_MS,
  MAIL_LINK_STALL_MS,
  MAIL_MESSAGE_BYTES_MAX,
  MAIL_PEERS_MAX,
  MAIL_TTL_MS,
} from '../../protocol/mail/limits.ts'
import type { OutboxFailure } from '../../protocol/mail/outbox.ts'
import {
  type Alarm,
  leaseClockMs,
  type MailReceipt,
  nowMs,
  type Receipt,
  type Storage,
  setAlarm,
  wallClockMs,
} from '../core/index.ts'
import type { MessageLink, OutgoingMessage } from './channel-router.ts'
import type { DeviceDirectory } from './devices.ts'
import type { Outbox } from './outbox.ts'
import { COPY_SUFFIX, partsOf, unreadMessages } from './outbox-message.ts'
import type { MailedMessage, MailTabs } from './tabs.ts'

/**
 * Maximum number and total size of messages in the outbox. Beyond either, sending fails with
 * `queue-full`.
 */
const MAIL_OUTBOX_MESSAGES_MAX = 1_000
const MAIL_OUTBOX_BYTES_MAX = 32 * MIB

/**
 * How many messages a flow keeps for the link after the mailbox of a connected peer has stored
 * them. They cover the time that a receipt takes to arrive, which can be five seconds at the
 * default rate limit for contacts. Together they may be as large as a full outbox.
 */
const MAILED_KEPT_MAX = 512

/** What a link needs to carry a message. */
interface LinkCopy {
  readonly message: MailedMessage
  readonly link: MessageLink
  readonly signal: AbortSignal | undefined
  /**
   * When the message's `ttlMs` ends, according to `leaseClockMs`, because mail also expires while
   * the device sleeps.
   */
  readonly expiresAtMs: number
}

/** The ordered flow of this tab's messages to one peer at one priority. */
interface Flow {
  readonly key: string
  readonly to: PeerId
  /** Messages whose copy the outbox holds back, in the order in which they were sent. */
  readonly held: Set<string>
  /**
   * Messages that were released to the mailbox and are not known to be read, in order. One without
   * a copy can only arrive by mail, and also stands for the earlier ones.
   */
  unread: Map<string, LinkCopy | undefined>
  /** Messages that a link is trying to deliver. */
  readonly onLink: Set<string>
  /** The connection id of the peer's tab that the link leads to. */
  tab: string | undefined
  /** Messages that are waiting to be sent over the link, in order. */
  waiting: Map<string, LinkCopy>
  stall: Alarm | undefined
  /**
   * Messages stay off the link until we know the peer's devices and which earlier mail is unread.
   */
  state: 'new' | 'preparing' | 'ready'
}

interface Sending {
  readonly message: MailedMessage
  /** Undefined if the message came from another tab. */
  readonly flow: Flow | undefined
  readonly copy?: LinkCopy
  readonly resolve: (receipt: Receipt) => void
  readonly reject: (error: WaypostError) => void
  /** Why the message cannot be mailed. It fails with this error unless the link delivers it. */
  mailError?: WaypostError
}

const FAILURES: Readonly<Record<OutboxFailure, readonly [ErrorCode, string, { hint: string }?]>> = {
  timeout: [
    'timeout',
    'the message expired (`ttlMs`) before the peer or its mailbox could be reached',
  ],
  'no-mailbox': ['peer-unreachable', 'the peer is in no room with this client, and has no mailbox'],
  full: [
    'mailbox-full',
    "the peer's mailbox is full for messages of this priority",
    { hint: 'Try again after the peer has come online and read its mail.' },
  ],
  quota: ['quota', 'the edge cannot store the message, because a quota is used up'],
  refused: ['not-allowed', "the peer's mailbox refuses messages from this client"],
  broken: ['storage-failed', 'the message could not be stored on this device'],
}

export class MessageSender {
  readonly #tabs: MailTabs
  readonly #storage: Storage
  readonly #devices: DeviceDirectory
  /**
   * The keys of the flows that are known to have no unread mail from earlier runs of this client.
   */
  readonly #prepared = new Set<string>()
  /**
   * Messages that peers recently read or refused. Storage may list them as unread for a moment
   * longer.
   */
  readonly #read = new Set<string>()
  readonly #sending = new Map<string, Sending>()
  readonly #flows = new Map<string, Flow>()
  #outbox: Outbox | undefined
  /** Why the outbox could not be opened. */
  #problem: unknown
  #isClosed = false

  constructor(tabs: MailTabs, storage: Storage, devices: DeviceDirectory) {
    this.#storage = storage
    this.#devices = devices
    this.#tabs = tabs
  }

  /** The number of messages in the outbox that came from other tabs or from earlier runs. */
  get inherited(): number {
    return (
      this.#outbox?.messageIds.filter((id) => this.#sending.get(id)?.flow === undefined).length ?? 0
    )
  }

  /** Resolves when a link or a mailbox has the message. */
  async send({ isConnected, link, signal, ...message }: OutgoingMessage): Promise<Receipt> {
    const id = toBase64url(message.id)
    if (signal?.aborted)
      throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
    if (this.#isClosed) throw new WaypostError('closed', 'this Waypost is closed')
    if (message.data.length > MAIL_MESSAGE_BYTES_MAX) {
      if (isConnected) return { id, via: await link.send(message.ttlMs ?? MAIL_TTL_MS) }
      const problem = `a mailed message can have at most ${MAIL_MESSAGE_BYTES_MAX} bytes; use a stream for larger data`
      throw new WaypostError('too-large', problem)
    }
    const abort = () => {
      this.#cancel(id)
      const problem = 'send was aborted; the message may still arrive'
      this.#fail(id, new WaypostError('aborted', problem, { cause: signal?.reason }))
    }
    signal?.addEventListener('abort', abort, { once: true })
    try {
      return await new Promise((resolve, reject) => {
        const flow = this.#flowOf(message)
        const copy = {
          message,
          link,
          signal,
          expiresAtMs: leaseClockMs() + (message.ttlMs ?? MAIL_TTL_MS),
        }
        this.#sending.set(id, { message, flow, copy, resolve, reject })
        flow.held.add(id)
        if (!isConnected) return this.peerLeft(message.to)
        flow.waiting.set(id, copy)
        this.#store(id)
        if (flow.state === 'new') void this.#prepare(flow, message)
        this.#advance(flow)
      })
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Rejects the messages that are waiting for a mailbox, because the edge has refused the user. */
  denied(error: WaypostError): void {
    for (const [id, { flow }] of [...this.#sending]) {
      if (flow?.held.has(id)) continue
      this.#cancel(id)
      this.#mailFailed(id, error)
    }
  }

  /** Sends a message on behalf of another tab, and reports the outcome to that tab. */
  sendForTab(message: MailedMessage): void {
    const id = toBase64url(message.id)
    if (this.#sending.has(id)) return
    const resolve = (outcome: Receipt) => this.#tabs.post({ kind: 'settled', id, outcome })
    const reject = ({ code, message, hint }: WaypostError) =>
      this.#tabs.post({ kind: 'settled', id, outcome: { code, message, hint } })
    this.#sending.set(id, { message, flow: undefined, resolve, reject })
    this.#store(id)
  }

  /** Forgets a message that another tab has aborted, or has delivered over its own link. */
  cancelForTab(id: string): void {
    this.#sending.delete(id)
    this.#outbox?.dispatch({ kind: 'cancel', id })
  }

  /**
   * Mails a copy of a message that a link delivered before we knew that the peer has more devices.
   * The copy is skipped if the outbox is already half full.
   */
  copyToDevices(message: MailedMessage): void {
    const outbox = this.#outbox
    if (outbox === undefined) return this.#tabs.post({ kind: 'copy', message })
    if (outbox.size >= MAIL_OUTBOX_MESSAGES_MAX / 2 || outbox.bytes >= MAIL_OUTBOX_BYTES_MAX / 2)
      return
    this.#add(outbox, toBase64url(message.id) + COPY_SUFFIX, message, false)
  }

  /**
   * Stops relying on the link to this peer, and mails the messages that the link has not delivered.
   */
  peerLeft(peer: PeerId): void {
    for (const flow of [...this.#flows.values()]) {
      if (flow.to !== peer) continue
      const abandoned = [...flow.onLink]
      flow.onLink.clear()
      for (const id of flow.unread.keys())
        if (!this.#sending.has(id)) flow.unread.set(id, undefined)
      this.#release(flow)
      for (const id of abandoned) {
        const error = this.#sending.get(id)?.mailError
        if (error !== undefined) this.#fail(id, error)
      }
    }
  }

  /**
   * Handles a receipt. Once the peer has read or refused a message, later messages may use the link
   * again.
   */
  onReceipt({ to, id, state }: MailReceipt): void {
    if (state === 'delivered') return
    if (this.#read.size >= MAIL_PEERS_MAX) this.#read.clear()
    this.#read.add(`${to} ${id}`)
    for (const flow of [...this.#flows.values()]) {
      if (flow.to !== to || !flow.unread.has(id)) continue
      forgetBefore(flow, id)
      flow.unread.delete(id)
      takeOverBacklog(flow)
      this.#advance(flow)
    }
  }

  /**
   * Called whenever the leader changes. `outbox` is set only if this tab is the new leader.
   * `problem` says why this tab could not open the outbox. Messages that have not been mailed yet
   * are handed to the new outbox, whichever tab has it.
   */
  setOutbox(outbox: Outbox | undefined, problem?: unknown): void {
    this.#outbox = outbox
    this.#problem = problem
    for (const id of [...this.#sending.keys()]) this.#store(id)
  }

  /** Forgets other tabs' messages, since those tabs resend them to the next leader. */
  resigned(): void {
    for (const [id, { flow }] of this.#sending) if (flow === undefined) this.#sending.delete(id)
    this.setOutbox(undefined)
  }

  mailed(id: string): void {
    const { flow, copy } = this.#sending.get(id) ?? {}
    if (flow?.unread.has(id) && !flow.onLink.has(id)) {
      const kept = [...flow.unread.values()].slice(0, [...flow.unread.keys()].indexOf(id))
      const keptBytes = kept.reduce((sum, each) => sum + (each?.message.data.length ?? 0), 0)
      if (!isUsable(copy) || kept.length >= MAILED_KEPT_MAX || keptBytes >= MAIL_OUTBOX_BYTES_MAX) {
        // This message's receipt will imply that the earlier ones have been read too.
        forgetBefore(flow, id)
        flow.unread.set(id, undefined)
      }
    }
    this.#take(id)?.resolve({ id, via: 'mailbox' })
  }

  /** Returns false if this client did not send the message. */
  fail(id: string, to: PeerId, why: OutboxFailure, cause: unknown): boolean {
    const isOurs = this.#sending.get(id)?.flow !== undefined
    const [code, message, advice] = FAILURES[why]
    // An unread message, even one from an earlier run, keeps newer messages off the link. Now that
    // it has failed, they can proceed.
    for (const flow of [...this.#flows.values()])
      if (!isOurs && flow.to === to && flow.unread.delete(id)) this.#advance(flow)
    const options = { ...advice, ...(cause !== undefined && { cause }) }
    this.#mailFailed(
      id,
      cause instanceof WaypostError ? cause : new WaypostError(code, `${message} (${to})`, options),
    )
    return isOurs
  }

  /** Handles the leader's report on the outcome of one of this tab's messages. */
  settledByTab(
    id: string,
    outcome: Receipt | Pick<WaypostError, 'code' | 'message' | 'hint'>,
  ): void {
    if (!this.#sending.has(id)) return
    if ('via' in outcome) return this.mailed(id)
    const { code, message, hint } = outcome
    this.#mailFailed(id, new WaypostError(code, message, { hint }))
  }

  close(): void {
    this.#isClosed = true
    const message =
      'closed before the message was delivered; it may still be sent when this identity is used again'
    for (const { flow, reject } of this.#sending.values())
      if (flow !== undefined) reject(new WaypostError('closed', message))
    this.#sending.clear()
    for (const { stall } of this.#flows.values()) stall?.cancel()
    this.#flows.clear()
  }

  // ---- the link ---------------------------------------------------------------------------------

  #flowOf({ to, priority }: MailedMessage): Flow {
    const key = `${priority} ${to}`
    const flow = this.#flows.get(key) ?? {
      key,
      to,
      held: new Set(),
      unread: new Map(),
      onLink: new Set(),
      tab: undefined,
      waiting: new Map(),
      stall: undefined,
      state: this.#prepared.has(key) ? 'ready' : 'new',
    }
    this.#flows.set(key, flow)
    return flow
  }

  async #prepare(flow: Flow, message: MailedMessage): Promise<void> {
    flow.state = 'preparing'
    await withDeadline(this.#devices.hasSeveral(flow.to), MAIL_DEVICES_WAIT_MS, () => {})
    // Ignore storage failures: nothing can be mailed then either, and the status reports the
    // problem.
    const stored = await unreadMessages(this.#storage, message).catch(() => [])
    const earlier = stored.filter(
      ({ id, expiresAtMs }) =>
        !this.#sending.has(id) &&
        !this.#read.has(`${flow.to} ${id}`) &&
        expiresAtMs > wallClockMs(),
    )
    const unknown = earlier.filter(({ id }) => !flow.unread.has(id))
    flow.unread = new Map([...unknown.map(({ id }) => [id, undefined] as const), ...flow.unread])
    if (this.#prepared.size >= MAIL_PEERS_MAX) this.#prepared.clear()
    if (earlier.length === 0) this.#prepared.add(flow.key)
    flow.state = 'ready'
    this.#advance(flow)
  }

  #needsMail({ to }: Flow): boolean {
    return this.#problem === undefined && this.#devices.isKnownToHaveSeveral(to) === true
  }

  /**
   * Sends waiting messages over the link, unless they could overtake mailed messages. It also sets
   * an alarm that mails the remaining messages if the link stalls.
   */
  #advance(flow: Flow): void {
    if (this.#flows.get(flow.key) !== flow) return
    const [next] = flow.waiting.values()
    // If the peer has reloaded or crashed, its new link would overtake whatever is stuck on the old
    // one.
    if (next !== undefined && flow.onLink.size > 0 && next.link.endpoint() !== flow.tab)
      return this.peerLeft(flow.to)
    if (next !== undefined && this.#needsMail(flow)) return this.#release(flow)
    const isForLink = (id: string) => flow.onLink.has(id) || flow.waiting.has(id)
    if (next !== undefined && flow.state === 'ready' && [...flow.unread.keys()].every(isForLink))
      for (const [id, copy] of flow.waiting) void this.#sendByLink(flow, id, copy)
    if (flow.held.size > 0)
      flow.stall ??= setAlarm(nowMs() + MAIL_LINK_STALL_MS, () => this.#release(flow))
    else cancelStall(flow)
    if (flow.held.size + flow.unread.size + flow.onLink.size === 0) this.#flows.delete(flow.key)
  }

  async #sendByLink(
    flow: Flow,
    id: string,
    { message, link, expiresAtMs }: LinkCopy,
  ): Promise<void> {
    flow.waiting.delete(id)
    const leftMs = Math.floor(expiresAtMs - leaseClockMs())
    if (leftMs <= 0) {
      flow.unread.delete(id)
      this.#cancel(id)
      this.#fail(id, new WaypostError(...FAILURES.timeout))
      return this.#advance(flow)
    }
    flow.onLink.add(id)
    try {
      flow.tab = link.endpoint()
      const via = await link.send(leftMs)
      flow.onLink.delete(id)
      const isMailed = flow.unread.delete(id) && this.#needsMail(flow)
      cancelStall(flow)
      if (!isMailed && this.#sending.has(id)) {
        this.#cancel(id)
        void this.#devices
          .hasSeveral(flow.to)
          .then((isNeeded) => isNeeded && this.copyToDevices(message))
      }
      this.#take(id)?.resolve({ id, via })
    } catch (problem) {
      const error = asWaypostError(problem)
      if (error.code === 'peer-unreachable' || error.code === 'timeout') {
        if (flow.onLink.has(id)) this.peerLeft(flow.to)
        return
      }
      flow.onLink.delete(id)
      // If the client was closed, the message stays in the outbox and is sent when the identity is
      // used again.
      if (error.code !== 'closed') this.#cancel(id)
      this.#fail(id, error)
    }
    this.#advance(flow)
  }

  /** Lets the outbox mail the messages that it held back. */
  #release(flow: Flow): void {
    const ids = [...flow.held]
    flow.held.clear()
    flow.waiting.clear()
    for (const id of ids) flow.unread.set(id, this.#sending.get(id)?.copy)
    for (const id of ids) {
      if (this.#outbox?.has(id)) this.#outbox.dispatch({ kind: 'release', id })
      else this.#store(id)
    }
    this.#advance(flow)
  }

  // ---- the outbox -------------------------------------------------------------------------------

  #store(id: string): void {
    const sending = this.#sending.get(id)
    if (sending === undefined || sending.mailError !== undefined) return
    const { message, flow } = sending
    const isHeld = flow?.held.has(id) === true
    if (this.#outbox !== undefined) this.#add(this.#outbox, id, message, isHeld)
    else if (isHeld) return
    else if (this.#problem !== undefined) this.#mailFailed(id, asWaypostError(this.#problem))
    else if (flow !== undefined) this.#tabs.post({ kind: 'send', message })
  }

  #add(outbox: Outbox, id: string, message: MailedMessage, isHeld: boolean): void {
    if (outbox.has(id)) return // An earlier leader stored it.
    const { to, priority, data, ttlMs = MAIL_TTL_MS, keepForNextLogin = false } = message
    if (
      outbox.size >= MAIL_OUTBOX_MESSAGES_MAX ||
      outbox.bytes + data.length > MAIL_OUTBOX_BYTES_MAX
    ) {
      if (isHeld) return // There may be room by the time it is released.
      const problem = `the outbox is full (${MAIL_OUTBOX_MESSAGES_MAX} messages, or ${MAIL_OUTBOX_BYTES_MAX} bytes)`
      return this.#mailFailed(id, new WaypostError('queue-full', problem))
    }
    const sentAtMs = wallClockMs()
    const record = { to, priority, sentAtMs, expiresAtMs: sentAtMs + ttlMs, keepForNextLogin }
    outbox.add(id, record, partsOf(data), isHeld)
  }

  #cancel(id: string): void {
    if (this.#outbox !== undefined) this.#outbox.dispatch({ kind: 'cancel', id })
    else if (this.#sending.get(id)?.flow?.held.has(id) === false)
      this.#tabs.post({ kind: 'cancel', id })
  }

  /**
   * Fails a message, unless a link is still trying to deliver it. For example, a slow peer without
   * a persistent identity has no mailbox, but may still receive the message over its link.
   */
  #mailFailed(id: string, error: WaypostError): void {
    const sending = this.#sending.get(id)
    if (sending?.flow?.onLink.has(id)) sending.mailError = error
    else this.#fail(id, error)
  }

  #fail(id: string, error: WaypostError): void {
    const unread = this.#sending.get(id)?.flow?.unread
    // A peer without a mailbox has no unread mail.
    if (error.code === 'peer-unreachable') unread?.clear()
    else unread?.delete(id)
    this.#take(id)?.reject(error)
  }

  /** Removes a message whose outcome is known. */
  #take(id: string): Sending | undefined {
    const sending = this.#sending.get(id)
    this.#sending.delete(id)
    if (sending?.flow === undefined) return sending
    sending.flow.held.delete(id)
    sending.flow.waiting.delete(id)
    this.#advance(sending.flow)
    return sending
  }
}

/**
 * Queues the unread messages for the link, if it can carry them all. Only a receipt starts this,
 * because it shows that the peer uses mail, and therefore drops the messages that it gets twice.
 */
function takeOverBacklog(flow: Flow): void {
  const backlog = new Map<string, LinkCopy>()
  for (const [id, copy] of flow.unread) {
    if (flow.onLink.has(id)) continue
    if (!isUsable(copy)) return
    backlog.set(id, copy)
  }
  if (flow.state === 'ready') flow.waiting = new Map([...backlog, ...flow.waiting])
}

function isUsable(copy: LinkCopy | undefined): copy is LinkCopy {
  return (
    copy?.link.endpoint() !== undefined &&
    !copy.signal?.aborted &&
    copy.expiresAtMs > leaseClockMs()
  )
}

function forgetBefore({ unread }: Flow, id: string): void {
  for (const earlier of unread.keys()) {
    if (earlier === id) return
    unread.delete(earlier)
  }
}

function cancelStall(flow: Flow): void {
  flow.stall?.cancel()
  flow.stall = undefined
}

function asWaypostError(problem: unknown): WaypostError {
  if (problem instanceof WaypostError) return problem
  return new WaypostError('storage-failed', `mail failed: ${String(problem)}`, { cause: problem })
}
