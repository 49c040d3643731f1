// Follows each outgoing message until a link or a mailbox has it, and keeps messages in order across these two paths.
//
// A message to a connected peer takes the link, while the outbox holds a copy back. The copy is released to the mailbox when the peer
// leaves, or when the link stalls. The peer drops whichever copy arrives second. The outbox is that of the leading tab, so a follower
// hands its messages over, and does so again whenever another tab is elected.
//
// Each path keeps the order by itself, but a link is faster than a mailbox. So while the peer has not read a message that only the mailbox
// carries, later messages of that priority stay off the link. They take it when the `read` receipt arrives, or else follow by mail.
// That includes mail from before a reload, which the storage lists. A peer with several devices gets everything by mail, because a link reaches
// only one of them, and the others would have no order between what links brought and what came later as copies.

import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import {
  MAIL_LINK_STALL_MS,
  MAIL_MESSAGE_BYTES_MAX,
  MAIL_OUTBOX_BYTES_MAX,
  MAIL_OUTBOX_MESSAGES_MAX,
  MAIL_PEERS_MAX,
} from '../../protocol/mail/device-limits.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import type { OutboxFailure } from '../../protocol/mail/outbox.ts'
import {
  type Alarm,
  type MailReceipt,
  type MessageLink,
  nowMs,
  type Receipt,
  type Storage,
  setAlarm,
  wallClockMs,
} from '../core/index.ts'
import type { OutgoingMessage } from './channel-router.ts'
import type { DeviceDirectory } from './device-directory.ts'
import type { Outbox } from './outbox.ts'
import { COPY_SUFFIX, partsOf, unreadMessages } from './outbox-message.ts'
import type { MailedMessage, MailTabs } from './tabs.ts'

/** The first message to a peer waits this long for the list of its devices. After that, it takes the link. */
const DEVICES_WAIT_MS = 2_000

/** This tab's messages of one priority to one peer. */
interface Line {
  readonly key: string
  readonly to: PeerId
  /** Messages whose copy the outbox holds back, in order. */
  readonly held: Set<string>
  /** Messages that were released to the mailbox and are not known to be read, in order. */
  unread: Set<string>
  /** Messages that a link is trying to deliver. */
  readonly onLink: Set<string>
  /** The peer's tab to which that link leads. */
  tab: string | undefined
  /** Messages that wait for their turn on the link, in order. */
  readonly waiting: Map<string, MessageLink>
  stall: Alarm | undefined
  /** Messages stay off the link until we know the peer's devices, and which earlier mail is unread. */
  state: 'new' | 'preparing' | 'ready'
}

interface Sending {
  readonly message: MailedMessage
  /** Undefined for a message of another tab. */
  readonly line: Line | undefined
  readonly resolve: (receipt: Receipt) => void
  readonly reject: (error: WaypostError) => void
  /** Why the message cannot be mailed. It fails with this error unless the link delivers it. */
  mailError?: WaypostError
}

const FAILURES: Readonly<Record<OutboxFailure, readonly [ErrorCode, string]>> = {
  timeout: ['timeout', 'the message expired (`ttlMs`) before the peer or its mailbox could be reached'],
  'no-mailbox': ['peer-unreachable', 'the peer is in no room with this client, and has no mailbox'],
  full: ['mailbox-full', "the peer's mailbox is full for messages of this priority"],
  quota: ['quota', 'the edge cannot store the message, because a quota is used up'],
  refused: ['not-allowed', "the peer's mailbox refuses messages of this client"],
  broken: ['storage-failed', 'the message could not be stored on this device'],
}

export class MessageSender {
  readonly #tabs: MailTabs
  readonly #storage: Storage
  readonly #devices: DeviceDirectory
  /** The keys of lines that have no unread mail from other runs. */
  readonly #prepared = new Set<string>()
  /** The latest messages that peers have read or refused. The storage may list them as unread for a moment longer. */
  readonly #read = new Set<string>()
  readonly #sending = new Map<string, Sending>()
  readonly #lines = new Map<string, Line>()
  #outbox: Outbox | undefined
  /** Why there is no outbox, here or in another tab. */
  #problem: unknown
  #isClosed = false

  constructor(tabs: MailTabs, storage: Storage, devices: DeviceDirectory) {
    this.#storage = storage
    this.#devices = devices
    this.#tabs = tabs
  }

  /** Number of messages in the outbox that this client did not send: those of other tabs, and of earlier runs. */
  get inherited(): number {
    return this.#outbox?.messageIds.filter((id) => this.#sending.get(id)?.line === undefined).length ?? 0
  }

  /** Resolves when a link or a mailbox has the message. */
  async send({ link, signal, ...message }: OutgoingMessage): Promise<Receipt> {
    const id = toBase64url(message.id)
    if (signal?.aborted) throw new WaypostError('aborted', 'send was aborted', { cause: signal.reason })
    if (this.#isClosed) throw new WaypostError('closed', 'this Waypost is closed')
    if (message.data.length > MAIL_MESSAGE_BYTES_MAX) {
      if (link !== undefined) return { id, via: await link.send(message.ttlMs ?? MAIL_TTL_MS) }
      const problem = `by mail a message holds at most ${MAIL_MESSAGE_BYTES_MAX} bytes; open a stream for more`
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
        const line = this.#lineOf(message)
        this.#sending.set(id, { message, line, resolve, reject })
        line.held.add(id)
        if (link === undefined) return this.peerLeft(message.to)
        line.waiting.set(id, link)
        this.#store(id)
        if (line.state === 'new') void this.#prepare(line, message)
        this.#advance(line)
      })
    } finally {
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Rejects the messages that wait for a mailbox, because the edge refuses the user. */
  denied(error: WaypostError): void {
    for (const [id, { line }] of [...this.#sending]) {
      if (line?.held.has(id)) continue
      this.#cancel(id)
      this.#mailFailed(id, error)
    }
  }

  /** Sends a message of another tab, and tells that tab the outcome. */
  sendForTab(message: MailedMessage): void {
    const id = toBase64url(message.id)
    if (this.#sending.has(id)) return
    const resolve = (outcome: Receipt) => this.#tabs.post({ kind: 'settled', id, outcome })
    const reject = ({ code, message, hint }: WaypostError) =>
      this.#tabs.post({ kind: 'settled', id, outcome: { code, message, hint } })
    this.#sending.set(id, { message, line: undefined, resolve, reject })
    this.#store(id)
  }

  /** Mails a message that a link delivered before we knew that the peer has more devices. Such copies may fill half of the outbox. */
  copyToDevices(message: MailedMessage): void {
    const outbox = this.#outbox
    if (outbox === undefined) return this.#tabs.post({ kind: 'copy', message })
    if (outbox.size >= MAIL_OUTBOX_MESSAGES_MAX / 2 || outbox.bytes >= MAIL_OUTBOX_BYTES_MAX / 2) return
    this.#add(outbox, toBase64url(message.id) + COPY_SUFFIX, message, false)
  }

  /** Stops relying on the link: whatever it has not delivered goes to the mailbox. */
  peerLeft(peer: PeerId): void {
    for (const line of [...this.#lines.values()]) {
      if (line.to !== peer) continue
      const abandoned = [...line.onLink]
      line.onLink.clear()
      this.#release(line)
      for (const id of abandoned) {
        const error = this.#sending.get(id)?.mailError
        if (error !== undefined) this.#fail(id, error)
      }
    }
  }

  /** A message that the peer has read or refused no longer keeps later ones off the link. */
  receiptCame({ to, id, state }: MailReceipt): void {
    if (state === 'delivered') return
    if (this.#read.size >= MAIL_PEERS_MAX) this.#read.clear()
    this.#read.add(`${to} ${id}`)
    for (const line of [...this.#lines.values()]) {
      if (line.to !== to || !line.unread.has(id)) continue
      forgetBefore(line, id)
      line.unread.delete(id)
      this.#advance(line)
    }
  }

  /**
   * Called whenever the leading tab changes, with the outbox if it is this one. `problem` says why this tab could not open the outbox.
   * Messages that are not mailed yet are stored again, wherever the outbox is now.
   */
  setOutbox(outbox: Outbox | undefined, problem?: unknown): void {
    this.#outbox = outbox
    this.#problem = problem
    for (const id of [...this.#sending.keys()]) this.#store(id)
  }

  /** Forgets the messages of other tabs, which hand them to the next leader themselves. */
  resigned(): void {
    for (const [id, { line }] of this.#sending) if (line === undefined) this.#sending.delete(id)
    this.setOutbox(undefined)
  }

  mailed(id: string): void {
    const line = this.#sending.get(id)?.line
    // Its receipt will stand for the earlier messages too.
    if (line?.unread.has(id) && !line.onLink.has(id)) forgetBefore(line, id)
    this.#take(id)?.resolve({ id, via: 'mailbox' })
  }

  /** Returns false if this client did not send the message. */
  fail(id: string, to: PeerId, why: OutboxFailure, cause: unknown): boolean {
    const isOurs = this.#sending.get(id)?.line !== undefined
    const [code, message] = FAILURES[why]
    // The message may be from an earlier run, and keep ours off the link.
    for (const line of [...this.#lines.values()])
      if (!isOurs && line.to === to && line.unread.delete(id)) this.#advance(line)
    const options = cause === undefined ? {} : { cause }
    this.#mailFailed(
      id,
      cause instanceof WaypostError ? cause : new WaypostError(code, `${message} (${to})`, options),
    )
    return isOurs
  }

  /** The leading tab says what became of a message. */
  settledByTab(id: string, outcome: Receipt | Pick<WaypostError, 'code' | 'message' | 'hint'>): void {
    if (!this.#sending.has(id)) return
    if ('via' in outcome) return this.mailed(id)
    const { code, message, hint } = outcome
    this.#mailFailed(id, new WaypostError(code, message.replace(`. ${hint}`, ''), { hint }))
  }

  close(): void {
    this.#isClosed = true
    const message =
      'closed before the message was delivered; it may still leave when this identity is used again'
    for (const { line, reject } of this.#sending.values())
      if (line !== undefined) reject(new WaypostError('closed', message))
    this.#sending.clear()
    for (const { stall } of this.#lines.values()) stall?.cancel()
    this.#lines.clear()
  }

  // ---- the link ------------------------------------------------------------------------------------------------

  #lineOf({ to, priority }: MailedMessage): Line {
    const key = `${priority} ${to}`
    const line = this.#lines.get(key) ?? {
      key,
      to,
      held: new Set(),
      unread: new Set(),
      onLink: new Set(),
      tab: undefined,
      waiting: new Map(),
      stall: undefined,
      state: this.#prepared.has(key) ? 'ready' : 'new',
    }
    this.#lines.set(key, line)
    return line
  }

  async #prepare(line: Line, message: MailedMessage): Promise<void> {
    line.state = 'preparing'
    const patience = Promise.withResolvers<void>()
    const alarm = setAlarm(nowMs() + DEVICES_WAIT_MS, patience.resolve)
    await Promise.race([this.#devices.hasSeveral(line.to), patience.promise])
    alarm.cancel()
    // A storage that fails cannot mail anything either, and the status shows that.
    const stored = await unreadMessages(this.#storage, message).catch(() => [])
    const earlier = stored.filter(
      ({ id, expiresAtMs }) =>
        !this.#sending.has(id) && !this.#read.has(`${line.to} ${id}`) && expiresAtMs > wallClockMs(),
    )
    line.unread = new Set([...earlier.map(({ id }) => id), ...line.unread])
    if (this.#prepared.size >= MAIL_PEERS_MAX) this.#prepared.clear()
    if (earlier.length === 0) this.#prepared.add(line.key)
    line.state = 'ready'
    this.#advance(line)
  }

  #needsMail({ to }: Line): boolean {
    return this.#problem === undefined && this.#devices.isKnownToHaveSeveral(to) === true
  }

  /** Gives waiting messages to the link unless they could overtake mail, and keeps the stall alarm set while any message is held. */
  #advance(line: Line): void {
    if (this.#lines.get(line.key) !== line) return
    const [next] = line.waiting.values()
    // After a reload or a crash, the link to the new tab would overtake whatever is stuck on the link to the old one.
    if (next !== undefined && line.onLink.size > 0 && next.tab() !== line.tab) return this.peerLeft(line.to)
    if (next !== undefined && this.#needsMail(line)) return this.#release(line)
    if (next !== undefined && line.state === 'ready' && [...line.unread].every((id) => line.onLink.has(id)))
      for (const [id, link] of line.waiting) void this.#sendByLink(line, id, link)
    if (line.held.size > 0) line.stall ??= setAlarm(nowMs() + MAIL_LINK_STALL_MS, () => this.#release(line))
    else cancelStall(line)
    if (line.held.size + line.unread.size + line.onLink.size === 0) this.#lines.delete(line.key)
  }

  async #sendByLink(line: Line, id: string, link: MessageLink): Promise<void> {
    const { message } = this.#sending.get(id) as Sending
    line.waiting.delete(id)
    line.onLink.add(id)
    try {
      line.tab = link.tab()
      const via = await link.send(message.ttlMs ?? MAIL_TTL_MS)
      line.onLink.delete(id)
      const isMailed = line.unread.delete(id) && this.#needsMail(line)
      cancelStall(line)
      if (!isMailed && this.#sending.has(id)) {
        this.#cancel(id)
        void this.#devices.hasSeveral(line.to).then((isNeeded) => isNeeded && this.copyToDevices(message))
      }
      this.#take(id)?.resolve({ id, via })
    } catch (problem) {
      const error = asWaypostError(problem)
      if (error.code === 'peer-unreachable' || error.code === 'timeout') {
        if (line.onLink.has(id)) this.peerLeft(line.to)
        return
      }
      line.onLink.delete(id)
      // If the client was closed, the message stays in the outbox and leaves when the identity is used again.
      if (error.code !== 'closed') this.#cancel(id)
      this.#fail(id, error)
    }
    this.#advance(line)
  }

  /** Lets the outbox mail the messages that it held back. */
  #release(line: Line): void {
    const ids = [...line.held]
    line.held.clear()
    line.waiting.clear()
    for (const id of ids) line.unread.add(id)
    for (const id of ids) {
      if (this.#outbox?.has(id)) this.#outbox.dispatch({ kind: 'release', id })
      else this.#store(id)
    }
    this.#advance(line)
  }

  // ---- the outbox ----------------------------------------------------------------------------------------------

  #store(id: string): void {
    const sending = this.#sending.get(id)
    if (sending === undefined || sending.mailError !== undefined) return
    const { message, line } = sending
    const isHeld = line?.held.has(id) === true
    if (this.#outbox !== undefined) this.#add(this.#outbox, id, message, isHeld)
    else if (isHeld) return
    else if (this.#problem !== undefined) this.#mailFailed(id, asWaypostError(this.#problem))
    else if (line !== undefined) this.#tabs.post({ kind: 'send', message })
  }

  #add(outbox: Outbox, id: string, message: MailedMessage, isHeld: boolean): void {
    if (outbox.has(id)) return // An earlier leader stored it.
    const { to, priority, data, ttlMs = MAIL_TTL_MS } = message
    if (outbox.size >= MAIL_OUTBOX_MESSAGES_MAX || outbox.bytes + data.length > MAIL_OUTBOX_BYTES_MAX) {
      if (isHeld) return // There may be room by the time it is released.
      const problem = `the outbox is full (${MAIL_OUTBOX_MESSAGES_MAX} messages, or ${MAIL_OUTBOX_BYTES_MAX} bytes)`
      return this.#mailFailed(id, new WaypostError('queue-full', problem))
    }
    const sentAtMs = wallClockMs()
    outbox.add(id, { to, priority, sentAtMs, expiresAtMs: sentAtMs + ttlMs }, partsOf(data), isHeld)
  }

  #cancel(id: string): void {
    if (this.#outbox !== undefined) this.#outbox.dispatch({ kind: 'cancel', id })
    else if (this.#sending.get(id)?.line?.held.has(id) === false) this.#tabs.post({ kind: 'cancel', id })
  }

  /** The link may still deliver the message. For example, a slow peer without an identity has no mailbox. */
  #mailFailed(id: string, error: WaypostError): void {
    const sending = this.#sending.get(id)
    if (sending?.line?.onLink.has(id)) sending.mailError = error
    else this.#fail(id, error)
  }

  #fail(id: string, error: WaypostError): void {
    const unread = this.#sending.get(id)?.line?.unread
    // A peer without a mailbox has no unread mail.
    if (error.code === 'peer-unreachable') unread?.clear()
    else unread?.delete(id)
    this.#take(id)?.reject(error)
  }

  /** Removes a message whose outcome is known. */
  #take(id: string): Sending | undefined {
    const sending = this.#sending.get(id)
    this.#sending.delete(id)
    if (sending?.line === undefined) return sending
    sending.line.held.delete(id)
    sending.line.waiting.delete(id)
    this.#advance(sending.line)
    return sending
  }
}

function forgetBefore({ unread }: Line, id: string): void {
  for (const earlier of unread) {
    if (earlier === id) return
    unread.delete(earlier)
  }
}

function cancelStall(line: Line): void {
  line.stall?.cancel()
  line.stall = undefined
}

function asWaypostError(problem: unknown): WaypostError {
  if (problem instanceof WaypostError) return problem
  return new WaypostError('storage-failed', `mail failed: ${String(problem)}`, { cause: problem })
}
