// The Durable Object behind one node of a topic's relay tree. It hosts the relay machine
// (protocol/features/topics/relay/machine.ts), and provides that with sockets, calls to the other
// relay objects, and the verification of signatures. If the edge requires tokens, it also endorses
// the certificates of publishers, and issues a permit with each lease.

import type { Lease } from '../../../protocol/core/access/lease.ts'
import { secretBytes } from '../../../protocol/core/admission/keys.ts'
import { type PassSecrets, passSecret } from '../../../protocol/core/admission/pass-secret.ts'
import { lazy, SerialQueue, withDeadline } from '../../../protocol/core/base/promises.ts'
import { FULL_BUCKET } from '../../../protocol/core/base/token-bucket.ts'
import { type Ed25519Key, nativeEd25519 } from '../../../protocol/core/crypto/ed25519.ts'
import { fromStoredPayer } from '../../../protocol/core/edge/allowance/payer.ts'
import { skipIfOverQuota } from '../../../protocol/core/edge/allowance/quota.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import {
  parseRelayObjectName,
  RELAY_HEADER,
  ROOT,
  regionOfNode,
  relayObjectName,
  type TopicAddress,
} from '../../../protocol/features/topics/address.ts'
import { relayKeys } from '../../../protocol/features/topics/crypto/relay-keys.ts'
import { TopicSignatures } from '../../../protocol/features/topics/crypto/signatures.ts'
import {
  decodeFrames,
  encodeFrames,
  type TopicFrame,
} from '../../../protocol/features/topics/frames.ts'
import {
  CERTIFICATE_LIFETIME_MS,
  PEER_BATCH_MAX,
  RELAYED_AHEAD_MAX_MS,
  TOPIC_PING_MS,
} from '../../../protocol/features/topics/limits.ts'
import type { Certificate, TopicMessage } from '../../../protocol/features/topics/message.ts'
import {
  CRASH_CHECK_MS,
  RELAY_CALL_TIMEOUT_MS,
  TOPIC_LIMITS,
} from '../../../protocol/features/topics/relay/limits.ts'
import { Relay } from '../../../protocol/features/topics/relay/machine.ts'
import type { StoredTree, Tally } from '../../../protocol/features/topics/relay/tree.ts'
import type {
  NewSubscriber,
  RelayAttachment,
  RelayCall,
  RelayEffect,
  RelayInput,
  Subscriber,
} from '../../../protocol/features/topics/relay/types.ts'
import { Alarm } from '../../core/alarm.ts'
import { logFailure } from '../../core/log-failure.ts'
import type { MetricsEnv } from '../../core/metrics-reporter.ts'
import { subtle, suite } from '../../core/native-suite.ts'
import { OrderedCalls } from '../../core/object-calls.ts'
import { LeasedSockets } from '../../core/sockets/leased-sockets.ts'
import { type AcceptResult, SocketObject } from '../../core/sockets/socket-object.ts'
import type { SocketSettings } from '../../core/sockets/sockets.ts'
import type { Upgrade } from '../../core/sockets/upgrade.ts'
import { TopicReporter } from './topic-reporter.ts'

/**
 * A subscriber is considered gone after three missed pings, and is removed at the object's next
 * event.
 */
const TOPIC_SILENCE_MS = 3 * TOPIC_PING_MS + 5_000
/** A busy object looks for such subscribers at most this often. */
const SWEEP_INTERVAL_MS = 5_000

interface TopicRelayEnv extends PassSecrets, SocketSettings, MetricsEnv {
  readonly TOPIC_RELAYS: DurableObjectNamespace
}

/** Another relay object of this topic. */
type RelayStub = Pick<TopicRelay, 'relay'>

const TREE_KEY = 'tree'

/**
 * Subscribers send `sweep` only to wake the object, so that it removes those that have stopped
 * pinging. That does not count as activity, or an idle topic would keep calling the blacklist and
 * the metrics service.
 */
const isSweep = (frame: TopicFrame) => frame.kind === 'sweep'

/** A subscriber may publish unless its lease denies it that right. */
function mayPublish(lease: Lease | undefined): boolean {
  const deniedRights = lease?.denied ?? 0
  return (deniedRights & DENIED.send) === 0
}

export class TopicRelay extends SocketObject<TopicRelayEnv> {
  protected readonly className = 'TopicRelay'
  protected readonly sockets: LeasedSockets<RelayAttachment>
  readonly #topic: TopicAddress
  readonly #machine: Relay<WebSocket>
  readonly #signatures: TopicSignatures
  readonly #reporter: TopicReporter | undefined
  readonly #alarm: Alarm
  /** Keeps the calls to each other object in order, and retries a failed call once. */
  readonly #objectCalls = new OrderedCalls((node: string) => {
    const locationHint = regionOfNode(node)
    const name = relayObjectName(this.#topic, node)
    const stub = this.env.TOPIC_RELAYS.getByName(name, locationHint && { locationHint })

    return stub as unknown as RelayStub
  })
  readonly #pendingCalls = new Set<Promise<unknown>>()
  readonly #loadKeys = lazy(async () => {
    const secret = secretBytes('PASS_SECRET', await passSecret(this.env))
    return relayKeys(subtle, suite.hash, secret, this.#topic)
  })
  /** Frames are handled strictly in order, even though verification is asynchronous. */
  readonly #frameQueue = new SerialQueue()
  #timer: { readonly atMs: number; readonly id: ReturnType<typeof setTimeout> } | undefined
  /** If a quota refuses this write, messages keep flowing, and each later input repeats it. */
  #unsavedTree: { readonly stored: StoredTree | undefined } | undefined

  constructor(ctx: DurableObjectState, env: TopicRelayEnv) {
    super(ctx, env)
    const { topic, node } = parseRelayObjectName(ctx.id.name ?? '')
    this.#alarm = new Alarm(ctx, { mayBePending: ctx.getWebSockets().length > 0 })
    this.sockets = new LeasedSockets(ctx, env, {
      binding: 'TOPIC_RELAYS',
      version: 1,
      silenceMs: TOPIC_SILENCE_MS,
      // If a close event woke the object, the machine has never seen that socket. We pass the
      // socket's attachment to the machine, because it may hold the replay log and certificates.
      onClose: (socket, attachment) => this.#dispatch({ kind: 'leave', socket, attachment }),
      onRenewed: (socket) => void this.#sendPermit(socket),
    })

    const stored = ctx.storage.kv.get<StoredTree>(TREE_KEY)
    this.#topic = topic
    this.#machine = new Relay({
      node,
      nowMs: Date.now(),
      settings: fixedLimits(TOPIC_LIMITS, env),
      unreadBytes: (socket) => socket.bufferedAmount,
      attachments: [...this.sockets.all],
      stored,
    })

    this.#signatures = new TopicSignatures({ ...suite, ed25519: nativeEd25519(subtle) }, topic)
    this.#reporter = node === ROOT ? new TopicReporter(env, topic) : undefined
  }

  // ---- events -----------------------------------------------------------------------------------

  /** Answers GET /health. */
  probe(): number {
    return this.#machine.subscribers.size
  }

  /** Responds with 307 if the new subscriber should connect to another relay object. */
  protected async accept(upgrade: Upgrade): Promise<AcceptResult> {
    const { headers, caller } = upgrade
    const { edgeKey } = await this.#loadKeys()
    const header = headers.get(RELAY_HEADER.subscriber) ?? ''
    const joining = JSON.parse(decodeURIComponent(header)) as NewSubscriber

    const nowMs = Date.now()
    this.#closeSilentSockets()

    const refusal = this.sockets.admit(caller)

    // A redirect takes precedence over a refusal, because another object may have room.
    const redirect = this.#machine.placeSubscriber(joining, nowMs)
    if (redirect !== undefined) {
      // The other object must be told to expect the subscriber. The machine calls it on `wake`.
      this.#dispatch({ kind: 'wake' })
      return new Response(null, {
        status: 307,
        headers: { [RELAY_HEADER.redirect]: JSON.stringify(redirect) },
      })
    }

    if (refusal !== undefined) {
      return refusal
    }

    this.#addSubscriber(upgrade, joining, edgeKey.publicKey, nowMs)
    return undefined
  }

  /** Accepts the socket, and sends the welcome before the machine sends any frame. */
  #addSubscriber(
    upgrade: Upgrade,
    joining: NewSubscriber,
    edgePublicKey: Uint8Array,
    nowMs: number,
  ): void {
    const { caller, lease, socket } = upgrade
    const { peer, connectionId, region, pass } = joining
    const subscriber: Subscriber = {
      peer,
      connectionId,
      region,
      address: caller.address ?? peer,
      joinedAtMs: nowMs,
      paidUntilMs: FULL_BUCKET, // The socket's rate limit starts with a full token bucket.
    }

    // The lease id starts with the node name, so that the Worker can route renewals to this object.
    const { node } = this.#machine.tree
    this.sockets.add(upgrade, { subscriber }, { leaseId: `${node}:${connectionId}` })

    // An edge without tokens endorses nobody, which it signals with an empty key.
    const edgeKey = lease === undefined ? new Uint8Array() : edgePublicKey
    this.sockets.send(socket, encodeFrames([{ kind: 'welcome', nowMs, node, edgeKey, pass }]))

    // A parent that redirects a subscriber to us also tells us the size of the rest of the tree.
    const subscribersOutsideSubtree = joining.redirect?.outside
    this.#dispatch({ kind: 'join', socket, subscriber, outside: subscribersOutsideSubtree })
    void this.#sendPermit(socket)
  }

  /** Called by other objects of this topic. */
  async relay(call: RelayCall): Promise<Tally> {
    this.#closeSilentSockets()

    const earlierCalls = new Set(this.#pendingCalls)
    this.#dispatch({ kind: 'call', call })

    // If an object without subscribers crashes, no socket closes, so nobody would notice that its
    // messages were lost. It therefore responds only after it has forwarded them, so that a crash
    // makes the caller's call fail.
    if (this.#machine.subscribers.size === 0) {
      const newCalls = [...this.#pendingCalls].filter((pending) => !earlierCalls.has(pending))
      await Promise.all(newCalls)
    }

    return this.#machine.replyTo(call, Date.now())
  }

  protected async onMessage(socket: WebSocket, message: ArrayBuffer | string): Promise<void> {
    // A hostile client can ignore our close frame and keep sending.
    if (!this.#machine.subscribers.has(socket)) {
      return
    }

    if (typeof message === 'string') {
      return this.sockets.close(socket, 'malformed')
    }

    if (message.byteLength > PEER_BATCH_MAX.bytes) {
      return this.sockets.close(socket, 'too-large')
    }

    const frames = decodeFrames(new Uint8Array(message))
    if (frames === undefined || frames.length === 0) {
      return this.sockets.close(socket, 'malformed')
    }

    this.#closeSilentSockets()

    if (!frames.every(isSweep)) {
      this.sockets.bans.noteActive(socket)
    }

    await this.#frameQueue.run(() => this.#handleFrames(socket, frames))
  }

  protected override onAlarm(): void {
    this.#alarm.onFired()
    this.#dispatch({ kind: 'wake' })
  }

  // ---- handling frames --------------------------------------------------------------------------

  /** Dispatches the frames in turn. It stops if one of them gets the subscriber removed. */
  async #handleFrames(socket: WebSocket, frames: readonly TopicFrame[]): Promise<void> {
    for (const frame of frames) {
      if (!this.#machine.subscribers.has(socket)) {
        return
      }

      const lease = this.sockets.leaseOf(socket)
      const maySend = mayPublish(lease)
      const effects = this.#dispatch({ kind: 'frame', socket, frame, maySend })

      for (const effect of effects) {
        if (effect.kind === 'verifyMessage') {
          await this.#verifyMessage(socket, effect.certificate, effect.message)
        } else if (effect.kind === 'verifyCertificate') {
          await this.#verifyCertificate(socket, effect.certificate, lease)
        }
      }
    }
  }

  /** Verifies a message for the machine. A forgery closes the socket. */
  async #verifyMessage(
    socket: WebSocket,
    certificate: Certificate,
    message: TopicMessage,
  ): Promise<void> {
    if (!(await this.#signatures.verifyMessage(certificate, message))) {
      return this.sockets.close(socket, 'malformed')
    }

    this.#dispatch({ kind: 'messageVerified', socket, certificate, message })
  }

  /** Verifies a certificate for the machine. A forgery closes the socket. */
  async #verifyCertificate(
    socket: WebSocket,
    certificate: Certificate,
    lease: Lease | undefined,
  ): Promise<void> {
    if (!(await this.#signatures.isSelfConsistent(certificate))) {
      return this.sockets.close(socket, 'malformed')
    }

    // Without a lease, the edge requires no tokens, and so the certificate needs no endorsement.
    if (lease === undefined) {
      this.#dispatch({ kind: 'certificateVerified', socket, certificate })
      return
    }

    // If the secret cannot be fetched, we close the socket, so that its client tries again.
    const { edgeKey } = await this.#loadKeys().catch((error) => {
      this.sockets.close(socket, 'internal')
      throw error
    })

    // An honest client can send a certificate that we refuse, for example if its clock is ahead. We
    // ignore the certificate, and the subscriber learns more from the replies to its messages.
    const endorsed = await this.#endorse(certificate, lease, edgeKey)
    if (endorsed !== undefined) {
      this.#dispatch({ kind: 'certificateVerified', socket, certificate: endorsed })
    }
  }

  /**
   * Endorses the subscriber's own certificate. Another peer's certificate must already be endorsed.
   * Resolves to the endorsed certificate, or to undefined if it is refused.
   */
  async #endorse(
    certificate: Certificate,
    lease: Lease,
    edgeKey: Ed25519Key,
  ): Promise<Certificate | undefined> {
    if (certificate.peer !== lease.peer) {
      const isEndorsed = await this.#signatures.isEndorsed(certificate, edgeKey.publicKey)
      return isEndorsed ? certificate : undefined
    }

    // A certificate that expires too far in the future would let the user publish long after losing
    // access.
    if (certificate.expiresAtMs > Date.now() + CERTIFICATE_LIFETIME_MS + RELAYED_AHEAD_MAX_MS) {
      return undefined
    }

    return this.#signatures.endorse(certificate, edgeKey, lease.user)
  }

  // ---- running the machine ----------------------------------------------------------------------

  /**
   * Passes an input to the machine, and performs all its effects except verifications. Only frames
   * cause those, and `#handleFrames` takes them from the result, because it must await each one.
   */
  #dispatch(input: RelayInput<WebSocket>): readonly RelayEffect<WebSocket>[] {
    const nowMs = Date.now()
    const effects = this.#machine.receive(input, nowMs)
    for (const effect of effects) {
      this.#perform(effect)
    }

    this.#reportMetrics(input, nowMs)
    skipIfOverQuota(() => this.#saveTree())
    this.#setTimer(this.#machine.wakeAtMs, nowMs)

    // A crash now could lose messages that other objects need. An alarm survives the crash and
    // restarts this object, which then reports the loss.
    if (this.#machine.needsAlarm) {
      this.#alarm.noLaterThan(nowMs + CRASH_CHECK_MS)
    }

    return effects
  }

  /** Moves the timer to this time, or cancels it if the time is undefined. */
  #setTimer(atMs: number | undefined, nowMs: number): void {
    if (atMs === this.#timer?.atMs) {
      return
    }

    if (this.#timer !== undefined) {
      clearTimeout(this.#timer.id)
      this.#timer = undefined
    }

    if (atMs === undefined) {
      return
    }

    const wake = () => {
      this.#timer = undefined
      this.#dispatch({ kind: 'wake' })
    }
    this.#timer = { atMs, id: setTimeout(wake, Math.ceil(atMs - nowMs)) }
  }

  #reportMetrics(input: RelayInput<WebSocket>, nowMs: number): void {
    const payer = 'socket' in input ? fromStoredPayer(this.sockets.tagsOf(input.socket)) : undefined
    const isActivity = input.kind !== 'frame' || !isSweep(input.frame)
    if (isActivity) {
      this.#reporter?.observe(this.#machine, payer, nowMs)
    }
  }

  #saveTree(): void {
    if (this.#unsavedTree === undefined) {
      return
    }

    const { stored } = this.#unsavedTree
    if (stored === undefined) {
      this.ctx.storage.kv.delete(TREE_KEY)
    } else {
      this.ctx.storage.kv.put(TREE_KEY, stored)
    }

    this.#unsavedTree = undefined
  }

  #perform(effect: RelayEffect<WebSocket>): void {
    switch (effect.kind) {
      // `#handleFrames` performs these.
      case 'verifyCertificate':
      case 'verifyMessage':
        return

      case 'write': {
        if (effect.sockets.length === 0) {
          return
        }

        const bytes = encodeFrames(effect.frames)
        for (const socket of effect.sockets) {
          this.sockets.send(socket, bytes)
        }

        return
      }

      case 'sendGroups':
        void this.#sendGroups(effect.socket, effect.peer, effect.count)
        return

      case 'call': {
        const calling: Promise<unknown> = this.#callRelay(effect.to, effect.call).finally(() =>
          this.#pendingCalls.delete(calling),
        )
        this.#pendingCalls.add(calling)
        return
      }

      case 'saveAttachment':
        return this.sockets.save(effect.socket, effect.attachment)

      case 'saveTree':
        this.#unsavedTree = effect
        return skipIfOverQuota(() => this.#saveTree())

      // `remove` closes the socket without telling the machine, which has already forgotten it.
      case 'close':
        return this.sockets.remove(effect.socket, effect.code)
    }
  }

  /**
   * Makes the call, and retries it once. If both attempts fail, the machine makes sure that the
   * subscribers served through the called object are notified of the lost messages.
   */
  async #callRelay(node: string, call: RelayCall): Promise<void> {
    const attempt = (stub: RelayStub) => withDeadline(stub.relay(call), RELAY_CALL_TIMEOUT_MS)

    // A reply without a tally tells the machine that the call has failed.
    const tally = await this.#objectCalls.call(node, attempt).catch((error) => {
      logFailure(`a topic's relay object '${node}' could not be called`, error)
      return undefined
    })

    this.#dispatch({ kind: 'reply', from: node, call, tally })
  }

  async #sendGroups(socket: WebSocket, peer: string, groupCount: number): Promise<void> {
    try {
      const keys = await this.#loadKeys()
      const groups = await keys.assignGroups(peer, groupCount)
      this.sockets.send(socket, encodeFrames([{ kind: 'groups', ...groups }]))
    } catch (error) {
      logFailure("a subscriber's groups could not be assigned", error)
      this.sockets.close(socket, 'internal')
    }
  }

  /** Sends a subscriber a permit that expires with its lease, if it has a lease. */
  async #sendPermit(socket: WebSocket): Promise<void> {
    const lease = this.sockets.leaseOf(socket)
    const subscriber = this.sockets.getState(socket)?.subscriber
    if (lease === undefined || subscriber === undefined) {
      return
    }

    try {
      // A socket is accepted before we know whether its token has been revoked.
      if (!(await this.sockets.confirmAccess(socket))) {
        return
      }

      const { edgeKey } = await this.#loadKeys()
      const period = { issuedAtMs: Date.now(), expiresAtMs: Math.floor(lease.untilMs) }
      const permit = await this.#signatures.issuePermit(subscriber, period, edgeKey)
      this.sockets.send(socket, encodeFrames([{ kind: 'permit', permit }]))
    } catch (error) {
      logFailure("a subscriber's permit could not be issued", error)
      this.sockets.close(socket, 'internal')
    }
  }

  #closeSilentSockets(): void {
    this.sockets.sweep(SWEEP_INTERVAL_MS)
  }
}
