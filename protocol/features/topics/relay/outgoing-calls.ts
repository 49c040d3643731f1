// Makes one relay object's calls to the others, whenever its machine flushes its queue. A call
// carries any messages for the other object, and always a tally.
//
// If a call with reliable messages fails, the subscribers behind that object have missed them. We
// then keep trying to send it a loss notice, which makes it tell them so.

import type { Certificate, TopicMessage } from '../message.ts'
import type { CertificateCache } from './certificate-cache.ts'
import type { ReplayLog } from './replay-log.ts'
import type { Tree } from './tree.ts'
import type { QueuedMessage, RelayCall, RelayInput } from './types.ts'

/** Interval between attempts to notify another object that messages for it were lost. */
const LOSS_NOTICE_EVERY_MS = 5_000

/** A call is reliable if it carries a loss notice or a reliable message. */
function isReliableCall({ hasLost, messages }: RelayCall): boolean {
  return hasLost || messages.some(({ isReliable }) => isReliable)
}

export class OutgoingCalls {
  readonly #tree: Tree
  readonly #log: ReplayLog
  readonly #certificates: CertificateCache
  readonly #emit: (to: string, call: RelayCall) => void
  /** Children that still have to be sent our replay log. */
  readonly #newChildren = new Set<string>()
  /** The objects that still need a loss notice, each with the time of our next attempt. */
  readonly #lossNotices = new Map<string, number>()
  #pendingReliableCalls = 0

  constructor(
    tree: Tree,
    log: ReplayLog,
    certificates: CertificateCache,
    emit: (to: string, call: RelayCall) => void,
  ) {
    this.#tree = tree
    this.#log = log
    this.#certificates = certificates
    this.#emit = emit
  }

  get hasPendingReliableCalls(): boolean {
    return this.#pendingReliableCalls > 0
  }

  get hasLossNotices(): boolean {
    return this.#lossNotices.size > 0
  }

  get wakeAtMs(): number | undefined {
    return this.hasLossNotices ? Math.min(...this.#lossNotices.values()) : undefined
  }

  /** Plans to send our replay log to a child that is getting its first subscriber. */
  addNewChild(node: string): void {
    this.#newChildren.add(node)
  }

  addLossNotice(node: string, nowMs: number): void {
    this.#lossNotices.set(node, nowMs)
  }

  /** Records the counts in a reply. A call that has failed has no `tally`. */
  onReply(
    { from: callee, call, tally }: Extract<RelayInput<unknown>, { kind: 'reply' }>,
    nowMs: number,
  ): void {
    if (isReliableCall(call)) {
      this.#pendingReliableCalls--
    }

    if (tally !== undefined) {
      return this.#tree.onTallyReceived(callee, tally, nowMs)
    }

    this.#tree.onCallFailed(callee)

    if (isReliableCall(call) && !this.#lossNotices.has(callee)) {
      this.#lossNotices.set(callee, nowMs + LOSS_NOTICE_EVERY_MS)
    }
  }

  /**
   * Forwards queued messages, counts and loss notices to other objects. `cause` is the input that
   * the machine is handling. Returns the number of calls made.
   */
  send(queue: readonly QueuedMessage[], cause: RelayInput<unknown>, nowMs: number): number {
    const batches = this.#planCalls(queue, cause, nowMs)
    for (const [to, batch] of batches) {
      this.#sendCall(to, batch, nowMs)
    }

    return batches.size
  }

  /** Returns the objects to call, each with its messages. Some calls carry no messages. */
  #planCalls(
    queue: readonly QueuedMessage[],
    cause: RelayInput<unknown>,
    nowMs: number,
  ): Map<string, QueuedMessage[]> {
    const batches = new Map<string, QueuedMessage[]>()
    const planCall = (node: string, ...messages: QueuedMessage[]) => {
      const batch = batches.get(node) ?? []
      batch.push(...messages)
      batches.set(node, batch)
    }

    for (const queued of queue) {
      // A message has an origin if another object sent it to us. That object may have sent it to
      // some regions of the tree itself, and we leave those out.
      const sender = queued.origin?.from
      const reachedRegions = queued.origin?.regions ?? []

      for (const node of this.#tree.nextHops(sender, reachedRegions)) {
        planCall(node, queued)
      }
    }

    for (const node of this.#nodesToSendTally(cause, nowMs)) {
      planCall(node)
    }

    for (const [node, atMs] of this.#lossNotices) {
      if (atMs <= nowMs) {
        planCall(node)
      }
    }

    for (const node of this.#newChildren) {
      planCall(node)
    }

    return batches
  }

  /** Returns the objects that need our new counts, even if we have no messages for them. */
  #nodesToSendTally(cause: RelayInput<unknown>, nowMs: number): string[] {
    // A call has just failed. We wait for a later event, instead of trying again at once.
    const hasCallFailed = cause.kind === 'reply' && cause.tally === undefined
    if (hasCallFailed) {
      return []
    }

    // An object that has just called us gets the counts in our reply.
    const caller = cause.kind === 'call' ? cause.call.from : undefined
    return this.#tree.nodesNeedingTally(nowMs).filter((node) => node !== caller)
  }

  /**
   * Calls one object with its messages, their certificates, our counts, and any notice that is
   * pending.
   */
  #sendCall(to: string, batch: readonly QueuedMessage[], nowMs: number): void {
    // A new child also gets our replay log. If that call fails, the child knows that its own log
    // is incomplete, and tells the subscribers who need older messages that they have missed some.
    const isNewChild = this.#newChildren.has(to)
    this.#newChildren.delete(to)

    const logSnapshot = isNewChild ? this.#log.snapshot(nowMs) : undefined

    // The receiver needs the certificates for the messages in both the log and the batch.
    const messagesInLog = isNewChild ? this.#log.since(0, nowMs) : []
    const certificates = new Set([
      ...this.#findCachedCertificates(messagesInLog),
      ...batch.map(({ cached }) => cached.certificate),
    ])

    // If the call fails, `onReply` schedules the notice again.
    const hasLossNotice = this.#lossNotices.has(to)
    this.#lossNotices.delete(to)

    const messages = batch.map(({ message }) => message)
    const call = {
      ...this.#tree.takeTallyFor(to, nowMs),
      from: this.#tree.node,
      messages,
      certificates: [...certificates],
      // This tells a nearly empty child to disconnect its subscribers, who then reconnect to us. A
      // child costs nothing while no messages flow, so an idle one is left alone.
      mustMerge: messages.length > 0 && to === this.#tree.childToMerge(nowMs),
      hasLost: hasLossNotice,
      log: logSnapshot,
    }

    if (isReliableCall(call)) {
      this.#pendingReliableCalls++
    }

    this.#emit(to, call)
  }

  /** Returns the certificates that verify these messages, except those that have left the cache. */
  #findCachedCertificates(messages: readonly TopicMessage[]): Certificate[] {
    return messages
      .map(({ certificateId }) => this.#certificates.get(certificateId)?.certificate)
      .filter((certificate) => certificate !== undefined)
  }
}
