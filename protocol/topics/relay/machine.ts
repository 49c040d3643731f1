// One relay object of a topic: admits messages, passes them to other objects, and writes them to its sockets.
//
// 1. An object passes on a message once, and only after its signature was verified here or by another object.
// 2. A publisher gets its own message back as the acknowledgement.
// 3. An idle object sends at once. A busy one pauses between writes, and batches what comes meanwhile.
// 4. No message is stored. Only the shape of the tree is.
// 5. A subscriber gets every reliable message or the frame `missed`: after a replay that does not cover its absence, when it
//    reads too slowly, and when a call between objects has failed.
// 6. An object that crashes may take messages with it, so after a crash it reports a loss to the whole tree. It recognizes a crash by its
//    row, which says that it was active although it now has no sockets. An alarm wakes it, which is set while it has anything to pass
//    on. An object without subscribers answers a call only after it has passed the call on, so its caller notices the crash.

import { equalBytes } from '../../core/base/bytes.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { take } from '../../core/base/token-bucket.ts'
import { ROOT } from '../address.ts'
import { FairRate } from '../fair-rate.ts'
import type { RefusalReason, TopicFrame } from '../frames.ts'
import { groupCount } from '../groups.ts'
import {
  costOf,
  RELAYED_AGE_MAX_MS,
  RELAYED_AHEAD_MAX_MS,
  SMALL_TOPIC_BELOW,
  SPEAKER_LIFETIME_MS,
} from '../limits.ts'
import { rememberSpeaker, SPEAKER_BYTES, type Speaker, type TopicMessage, timeOf } from '../message.ts'
import {
  ATTACHED_BYTES_MAX,
  CALL_PAUSE_MS,
  FRAME_COST,
  HIBERNATED_LOG_BYTES_MAX,
  LOSS_NOTICE_EVERY_MS,
  NEW_SPEAKER_MS,
  type RelaySettings,
  SOCKET_RATE,
} from './limits.ts'
import { ReplayLog } from './replay-log.ts'
import { Subscribers } from './subscribers.ts'
import { hasDrifted, type StoredTree, type Tally, Tree } from './tree.ts'
import type { Newcomer, Redirect, RelayCall, RelayEffect, RelayInput, Subscriber } from './types.ts'

const NEVER = Number.POSITIVE_INFINITY

export interface RelayOptions<Socket> {
  readonly node: string
  readonly nowMs: number
  readonly settings: RelaySettings
  /** Returns the bytes that wait to be written to a socket. */
  readonly unreadBytes: (socket: Socket) => number
  /** The sockets and the row from before hibernation. */
  readonly subscribers?: Iterable<readonly [Socket, Subscriber]>
  readonly stored?: StoredTree | undefined
}

interface KnownSpeaker {
  readonly speaker: Speaker
  /** True after one of its messages went to the sockets. */
  isHeard: boolean
}

interface Queued {
  readonly message: TopicMessage
  readonly known: KnownSpeaker
  /** The object that sent it, and the regions that this object called itself. */
  readonly call: Pick<RelayCall, 'from' | 'regions'> | undefined
}

const mustArrive = ({ hasLost, messages }: RelayCall) =>
  hasLost || messages.some(({ isReliable }) => isReliable)

export class Relay<Socket> implements Machine<RelayInput<Socket>, RelayEffect<Socket>> {
  readonly tree: Tree
  /** Messages since the object woke. */
  messages = 0
  readonly #settings: RelaySettings
  readonly #subscribers: Subscribers<Socket>
  readonly #rate: FairRate
  readonly #speakers = new Map<string, KnownSpeaker>()
  readonly #log = new ReplayLog(NEVER)
  /** The socket whose attachment carries the log, and whether that copy is out of date. */
  #logKeeper: Socket | undefined
  #hasLogChanged = false
  /** Children that need our log. */
  readonly #newChildren = new Set<string>()
  /** Objects that have lost messages and do not know it yet, each with the time of the next attempt to tell it. */
  readonly #lossNotices = new Map<string, number>()
  /** Unanswered calls whose failure would be a loss. */
  #openCalls = 0
  #isActive: boolean
  #hasCrashed: boolean
  #queue: Queued[] = []
  #pausedUntilMs = 0
  #toldSize: number | undefined
  /** True if the last input asked for a message to be verified. The alarm is set then, so that it is stored before the acknowledgement leaves. */
  #isVerifying = false
  #effects: RelayEffect<Socket>[] = []

  constructor({ node, nowMs, settings, unreadBytes, subscribers = [], stored }: RelayOptions<Socket>) {
    const perSecond = settings.TOPIC_MESSAGES_PER_SECOND
    this.#settings = settings
    this.#rate = new FairRate({ perSecond, burst: 2 * perSecond })
    this.#subscribers = new Subscribers(
      unreadBytes,
      (effect) => this.#effects.push(effect),
      ({ speaker }) => {
        this.#hasLogChanged ||= speaker !== undefined // Its speaker has to move to the attachment that carries the log.
      },
    )
    for (const [socket, subscriber] of subscribers) {
      this.#subscribers.add(socket, subscriber)
      this.#restore(subscriber)
      if (subscriber.log !== undefined) this.#logKeeper = socket
    }
    this.tree = new Tree(node, this.subscribers.size, settings.TOPIC_SOCKETS_MAX, stored)
    this.#isActive = stored?.isActive ?? false
    this.#hasCrashed = this.#isActive && this.subscribers.size === 0
    this.#updateCompleteness(nowMs)
  }

  /** True if a crash now could lose messages that other objects need. The host then sets an alarm, because no subscriber may ever return. */
  get needsAlarm(): boolean {
    const hasMessages = this.#isVerifying || this.#queue.length > 0
    const isNeededByOthers = hasMessages && this.tree.nextHops(undefined, []).length > 0
    return this.#isActive && (isNeededByOthers || this.#openCalls + this.#lossNotices.size > 0)
  }

  get subscribers(): ReadonlyMap<Socket, Subscriber> {
    return this.#subscribers.all
  }

  get wakeAtMs(): number | undefined {
    if (this.#queue.length > 0) return this.#pausedUntilMs
    return this.#lossNotices.size > 0 ? Math.min(...this.#lossNotices.values()) : undefined
  }

  /** Returns where a newcomer must go, or undefined if it may join here. Give `wake` after a redirect. */
  place({ region, redirect }: Pick<Newcomer, 'region' | 'redirect'>, nowMs: number): Redirect | undefined {
    const { tree } = this
    const { TOPIC_SOCKETS_MAX, TOPIC_REGION_MIN } = this.#settings
    const isFull = tree.own >= TOPIC_SOCKETS_MAX
    // A cached node may be full or abandoned by now. Only the way from the root keeps the tree flat.
    if (tree.node !== ROOT && redirect === undefined)
      return isFull || tree.own === 0 ? { node: ROOT } : undefined
    let node: string | undefined
    if (tree.node === ROOT && region !== '' && tree.size + 1 >= SMALL_TOPIC_BELOW) {
      const home = this.subscribers.values().next().value?.region || undefined
      const isCrowded = isFull || this.#subscribers.inRegion(region) + 1 >= TOPIC_REGION_MIN
      node = tree.regionFor(region, home, isCrowded)
    }
    if (node === region && !tree.regions.includes(region)) this.#sendAway(region)
    if (isFull) node ??= tree.childWithRoom()
    if (node === undefined) return undefined
    if (tree.isEmpty(node)) this.#newChildren.add(node)
    tree.expect(node, nowMs)
    return { node, outside: tree.tallyFor(node, nowMs).size }
  }

  /** The subscribers of one region, or all, reconnect. Their next object replays what they miss. */
  #sendAway(region?: string): void {
    for (const [socket, subscriber] of this.subscribers)
      if (region === undefined || subscriber.region === region) this.#subscribers.remove(socket, 'edge-busy')
  }

  /** Returns the reply to a call, after `receive` has handled it. */
  replyTo({ from }: RelayCall, nowMs: number): Tally {
    return this.tree.tallyFor(from, nowMs)
  }

  receive(input: RelayInput<Socket>, nowMs: number): readonly RelayEffect<Socket>[] {
    const wasEmpty = this.tree.isEmpty()
    // A socket that leaves has outlasted the object's memory, so that was hibernation.
    if (this.#hasCrashed && input.kind !== 'leave') this.#lost(undefined, nowMs)
    this.#hasCrashed = false
    this.#handle(input, nowMs)
    if (this.#queue.length === 0 || nowMs >= this.#pausedUntilMs) this.#flush(input, nowMs)
    this.#countSockets()
    if (wasEmpty !== this.tree.isEmpty())
      this.#updateCompleteness(input.kind === 'join' ? input.subscriber.joinedAtMs : nowMs)
    if (this.#queue.length === 0) this.#saveLog(nowMs)
    const isPassingOn = this.#isActive && this.#queue.length + this.#openCalls > 0
    this.#isActive = this.subscribers.size > 0 || this.#lossNotices.size > 0 || isPassingOn
    const row = this.tree.changedRow(this.#isActive)
    if (row !== undefined) this.#effects.unshift({ kind: 'store', ...row })
    const effects = this.#effects
    this.#isVerifying = effects.some((effect) => effect.kind === 'verify' && effect.message !== undefined)
    this.#effects = []
    return effects
  }

  #handle(input: RelayInput<Socket>, nowMs: number): void {
    switch (input.kind) {
      case 'join':
        this.#subscribers.add(input.socket, input.subscriber)
        this.tree.outside = input.outside ?? this.tree.outside
        this.#countSockets()
        this.#subscribers.write(input.socket, [{ kind: 'size', size: this.tree.size }])
        return this.#sendGroups(input.socket, input.subscriber)
      case 'leave':
        return this.#leave(input.socket, input.attachment, nowMs)
      case 'frame':
        return this.#frame(input.socket, input.frame, input.maySend, nowMs)
      case 'verified':
        if (input.message === undefined) return this.#introduce(input.socket, input.speaker)
        return this.#enqueue(input.message, this.#learn(input.speaker), undefined, nowMs)
      case 'call':
        return this.#called(input.call, nowMs)
      case 'reply':
        if (mustArrive(input.call)) this.#openCalls--
        if (input.tally === undefined) return this.#callFailed(input.from, input.call, nowMs)
        return this.tree.hear(input.from, input.tally, nowMs)
    }
  }

  /** The machine does not know a socket whose close event woke the object. */
  #leave(socket: Socket, attachment: Subscriber | undefined, nowMs: number): void {
    if (attachment === undefined || this.subscribers.has(socket)) return this.#subscribers.remove(socket)
    this.#restore(attachment)
    this.#hasLogChanged ||= (attachment.log ?? attachment.speaker) !== undefined
    if (attachment.log !== undefined) this.#updateCompleteness(nowMs)
  }

  #callFailed(node: string, call: RelayCall, nowMs: number): void {
    this.tree.callFailed(node)
    if (mustArrive(call))
      this.#lossNotices.set(node, this.#lossNotices.get(node) ?? nowMs + LOSS_NOTICE_EVERY_MS)
  }

  /** Every message passes the root, but a parent stops calling a child without subscribers. */
  #updateCompleteness(nowMs: number): void {
    const isBypassed = this.tree.node !== ROOT && this.tree.isEmpty()
    this.#log.completeSinceMs = isBypassed ? NEVER : Math.min(this.#log.completeSinceMs, nowMs)
  }

  #restore({ speaker, absentSpeakers = [], log }: Subscriber): void {
    for (const each of [speaker ?? [], absentSpeakers].flat()) this.#learn(each).isHeard = true
    if (log !== undefined) this.#log.restore(log)
  }

  /** Attachments outlast hibernation and are not billed. An object that is pausing cannot hibernate, so it need not save. */
  #saveLog(nowMs: number): void {
    const isKept = this.#logKeeper !== undefined && this.subscribers.has(this.#logKeeper)
    if (isKept && !this.#hasLogChanged) return
    const socket = isKept ? this.#logKeeper : this.subscribers.keys().next().value
    if (socket === undefined) return
    const subscriber = this.subscribers.get(socket) as Subscriber
    subscriber.log = this.#log.snapshot(nowMs, HIBERNATED_LOG_BYTES_MAX)
    const usedBytes = subscriber.log.bytes.length + (subscriber.speaker?.bytes.length ?? 0)
    subscriber.absentSpeakers = this.#absentSpeakers(ATTACHED_BYTES_MAX - usedBytes, nowMs)
    this.#logKeeper = socket
    this.#hasLogChanged = false
    this.#effects.push({ kind: 'save', socket, subscriber })
  }

  /** Returns the speakers of the newest messages that hibernation would otherwise lose. Nobody could verify a replay without them. */
  #absentSpeakers(bytesMax: number, nowMs: number): Speaker[] {
    const absent = new Set(
      this.#log
        .since(0, nowMs)
        .map(({ session }) => session)
        .reverse(),
    )
    for (const { speaker } of this.subscribers.values()) absent.delete(speaker?.session ?? '')
    const speakers = [...absent].flatMap((session) => this.#speakers.get(session)?.speaker ?? [])
    let freeBytes = bytesMax
    return speakers.filter(({ bytes }) => {
      freeBytes -= bytes.length
      return freeBytes >= 0
    })
  }

  #countSockets(): void {
    this.tree.own = this.subscribers.size
  }

  #frame(socket: Socket, frame: TopicFrame, maySend: boolean, nowMs: number): void {
    const subscriber = this.subscribers.get(socket)
    if (subscriber === undefined) return
    // Not saved: the bucket is full again before the object can sleep.
    const paid = take(subscriber.paidUntilMs, SOCKET_RATE, this.#costOf(frame), nowMs)
    if (!paid.ok) return this.#subscribers.remove(socket, 'flooding')
    subscriber.paidUntilMs = paid.paidUntilMs
    switch (frame.kind) {
      case 'message':
        return this.#publish(socket, subscriber, frame.message, maySend, nowMs)
      case 'speaker':
        if (!maySend && frame.speaker.peer === subscriber.peer) return
        if (this.#isVerified(frame.speaker)) return this.#introduce(socket, frame.speaker)
        return void this.#effects.push({ kind: 'verify', socket, speaker: frame.speaker })
      case 'wantSpeaker': {
        const speaker = this.#speakers.get(frame.session)?.speaker
        return speaker && this.#subscribers.write(socket, [{ kind: 'speaker', speaker }])
      }
      case 'wantGroups':
        return this.#sendGroups(socket, subscriber)
      case 'resume':
        return this.#replay(socket, frame.sinceMs, nowMs)
      default:
        return this.#subscribers.remove(socket, 'unexpected')
    }
  }

  #isVerified({ session, bytes }: Speaker): boolean {
    const known = this.#speakers.get(session)
    return known !== undefined && equalBytes(known.speaker.bytes, bytes)
  }

  #costOf(frame: TopicFrame): number {
    if (frame.kind === 'message') return costOf(frame.message)
    if (frame.kind === 'speaker' && !this.#isVerified(frame.speaker)) return FRAME_COST.newSpeaker
    return FRAME_COST[frame.kind as keyof typeof FRAME_COST] ?? FRAME_COST.other
  }

  /** The message may be a neighbour's, whose own relay did not take it. A subscriber that may only listen can hand that over too. */
  #publish(
    socket: Socket,
    subscriber: Subscriber,
    message: TopicMessage,
    maySend: boolean,
    nowMs: number,
  ): void {
    const { id, session } = message
    const refuse = (reason: RefusalReason, retryAfterMs = 0) =>
      this.#subscribers.write(socket, [{ kind: 'refused', id, reason, retryAfterMs }])
    const known = this.#speakers.get(session)
    if (!maySend && (known?.speaker.peer ?? subscriber.peer) === subscriber.peer) return refuse('not-allowed')
    if (this.#log.has(id)) return this.#subscribers.write(socket, [{ kind: 'have', ids: [id] }])
    // The time comes first, because a closed edge does not accept the speaker of a publisher whose clock is ahead.
    const timeMs = timeOf(id, nowMs)
    if (timeMs < nowMs - RELAYED_AGE_MAX_MS || timeMs > nowMs + RELAYED_AHEAD_MAX_MS) return refuse('stale')
    if (known === undefined) return this.#subscribers.write(socket, [{ kind: 'wantSpeaker', session }])
    const { speaker, isHeard } = known
    const lifeMs = speaker.expiresAtMs - timeMs
    if (lifeMs < 0 || lifeMs > SPEAKER_LIFETIME_MS) return refuse('stale')
    // A neighbour's flood must not make the subscriber that hands it over look busy.
    const sender = speaker.peer === subscriber.peer ? subscriber.address : `${subscriber.address} for others`
    const waitMs = this.#rate.take(sender, costOf(message) + (isHeard ? 0 : costOf(speaker)), nowMs)
    if (waitMs > 0) return refuse('rate-limited', waitMs)
    this.#effects.push({ kind: 'verify', socket, speaker, message })
  }

  #introduce(socket: Socket, speaker: Speaker): void {
    const isHeard = this.#speakers.get(speaker.session)?.isHeard ?? false
    rememberSpeaker(this.#speakers, speaker.session, { speaker, isHeard })
    const subscriber = this.subscribers.get(socket)
    if (subscriber?.peer !== speaker.peer) return
    subscriber.speaker = speaker
    // The new speaker needs room on the attachment, and may replace one that the log still needs.
    subscriber.absentSpeakers = []
    this.#hasLogChanged = true
    // The publisher shows the edge's signature to neighbours that ask for its speaker.
    if (speaker.bytes.length > SPEAKER_BYTES) this.#subscribers.write(socket, [{ kind: 'speaker', speaker }])
    this.#effects.push({ kind: 'save', socket, subscriber })
  }

  #learn(speaker: Speaker): KnownSpeaker {
    const known = this.#speakers.get(speaker.session) ?? { speaker, isHeard: false }
    rememberSpeaker(this.#speakers, speaker.session, known)
    return known
  }

  #called(call: RelayCall, nowMs: number): void {
    this.tree.hear(call.from, call, nowMs)
    if (call.mustMerge && this.tree.objects === 1) this.#sendAway()
    const speakers = new Map(call.speakers.map((speaker) => [speaker.session, this.#learn(speaker)]))
    if (call.hasLost) this.#lost(call, nowMs)
    for (const message of call.messages) {
      // The caller may have timed out while we were passing this on. It will not wait for that a second time.
      this.#isActive ||= this.#log.has(message.id)
      this.#rate.count(costOf(message), nowMs)
      this.#enqueue(message, speakers.get(message.session) as KnownSpeaker, call, nowMs)
    }
    // The log comes last. It contains the messages of this call, which would otherwise count as duplicates.
    if (call.log === undefined) return
    if (this.tree.isEmpty()) this.#log.completeSinceMs = NEVER
    this.#log.restore(call.log)
    this.#hasLogChanged = true
  }

  /** Tells everyone who would have got the lost messages through this object. */
  #lost(call: RelayCall | undefined, nowMs: number): void {
    this.#log.completeSinceMs = Math.max(this.#log.completeSinceMs, nowMs)
    this.#hasLogChanged = true
    this.#subscribers.writeAll([{ kind: 'missed' }])
    for (const node of this.tree.nextHops(call?.from, call?.regions ?? [])) this.#lossNotices.set(node, nowMs)
  }

  #enqueue(message: TopicMessage, known: KnownSpeaker, call: Queued['call'], nowMs: number): void {
    if (this.#log.has(message.id)) return
    this.#log.add(message, nowMs)
    this.#hasLogChanged ||= message.isReliable
    this.#queue.push({ message, known, call })
    this.messages++
  }

  #flush(cause: RelayInput<Socket>, nowMs: number): void {
    const queue = this.#queue
    this.#queue = []
    this.#countSockets()
    const calls = this.#callOthers(queue, cause, nowMs)
    const frames: TopicFrame[] = []
    const { size } = this.tree
    const isSizeDue = queue.length > 0 ? size !== this.#toldSize : hasDrifted(size, this.#toldSize)
    if (isSizeDue || (size !== this.#toldSize && size <= SMALL_TOPIC_BELOW)) {
      frames.push({ kind: 'size', size })
      this.#toldSize = size
    }
    for (const { message, known } of queue) {
      const isNew = known.speaker.expiresAtMs - SPEAKER_LIFETIME_MS > nowMs - NEW_SPEAKER_MS
      if (isNew && !known.isHeard) frames.push({ kind: 'speaker', speaker: known.speaker })
      known.isHeard = true
      frames.push({ kind: 'message', message })
    }
    if (frames.length > 0) this.#subscribers.writeAll(frames)
    const pauseMs = (this.subscribers.size * this.#settings.TOPIC_PAUSE_MICROSECONDS) / 1_000
    if (queue.length > 0 && this.subscribers.size > 0)
      this.#pausedUntilMs = nowMs + pauseMs + calls * CALL_PAUSE_MS
  }

  /** Returns the number of calls. */
  #callOthers(queue: readonly Queued[], cause: RelayInput<Socket>, nowMs: number): number {
    const batches = new Map<string, Queued[]>()
    for (const queued of queue)
      for (const node of this.tree.nextHops(queued.call?.from, queued.call?.regions ?? []))
        batches.get(node)?.push(queued) ?? batches.set(node, [queued])
    // A caller gets its count in the reply. After a failed call, only a later event may repeat it.
    const hasFailed = cause.kind === 'reply' && cause.tally === undefined
    for (const node of hasFailed ? [] : this.tree.outdated(nowMs))
      if (!batches.has(node) && (cause.kind !== 'call' || cause.call.from !== node)) batches.set(node, [])
    for (const [node, atMs] of this.#lossNotices)
      if (atMs <= nowMs && !batches.has(node)) batches.set(node, [])
    for (const node of this.#newChildren) if (!batches.has(node)) batches.set(node, [])
    for (const [to, batch] of batches) {
      const messages = batch.map(({ message }) => message)
      const log = this.#newChildren.delete(to) ? this.#log.snapshot(nowMs) : undefined
      const needed = log === undefined ? [] : this.#log.since(0, nowMs)
      const speakers = new Set([
        ...needed.flatMap(({ session }) => this.#speakers.get(session)?.speaker ?? []),
        ...batch.map(({ known }) => known.speaker),
      ])
      const call = {
        ...this.tree.tallyFor(to, nowMs),
        from: this.tree.node,
        messages,
        speakers: [...speakers],
        mustMerge: messages.length > 0 && to === this.tree.childToMerge(nowMs),
        hasLost: this.#lossNotices.delete(to),
        log,
      }
      if (mustArrive(call)) this.#openCalls++
      this.#effects.push({ kind: 'call', to, call })
    }
    return batches.size
  }

  #sendGroups(socket: Socket, { peer }: Subscriber): void {
    this.#effects.push({ kind: 'sendGroups', socket, peer, count: groupCount(this.tree.size) })
  }

  #replay(socket: Socket, sinceMs: number, nowMs: number): void {
    const frames = this.#log
      .since(sinceMs, nowMs)
      .map((message): TopicFrame => ({ kind: 'message', message }))
    if (!this.#log.covers(sinceMs, nowMs)) frames.push({ kind: 'missed' })
    this.#subscribers.write(socket, [...frames, { kind: 'replayed' }])
  }
}
