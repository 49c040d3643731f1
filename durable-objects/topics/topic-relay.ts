// One relay object of a topic. It gives the relay machine (protocol/topics/relay/machine.ts) its sockets,
// its calls to other objects, and the verification of signatures.

import type { Lease } from '../../protocol/core/access/lease.ts'
import { type PassSecrets, requiredSecret } from '../../protocol/core/admission/keys.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash, nativeSignatures } from '../../protocol/core/crypto/webcrypto.ts'
import { NOBODY } from '../../protocol/core/edge/budget/limits.ts'
import { type Given, readSettings } from '../../protocol/core/edge/settings/setting-types.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import {
  parseRelayObjectName,
  RELAY_HEADER,
  ROOT,
  regionOfNode,
  relayObjectName,
  type TopicAddress,
} from '../../protocol/topics/address.ts'
import { type RelayKeys, relayKeys } from '../../protocol/topics/crypto/relay-keys.ts'
import { TopicSignatures } from '../../protocol/topics/crypto/signatures.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import { PEER_BATCH_MAX, RELAYED_AHEAD_MAX_MS, SPEAKER_LIFETIME_MS } from '../../protocol/topics/limits.ts'
import type { Speaker } from '../../protocol/topics/message.ts'
import {
  CRASH_CHECK_MS,
  RELAY_CALL_TIMEOUT_MS,
  TOPIC_SETTINGS,
  TOPIC_SILENCE_MS,
} from '../../protocol/topics/relay/limits.ts'
import { Relay } from '../../protocol/topics/relay/machine.ts'
import type { StoredTree, Tally } from '../../protocol/topics/relay/tree.ts'
import type {
  RelayCall,
  RelayEffect,
  RelayInput,
  Subscriber,
  Newcomer as TreeNewcomer,
} from '../../protocol/topics/relay/types.ts'
import { Alarm } from '../core/alarm.ts'
import type { MetricsEnv } from '../core/metrics-reporter.ts'
import { OrderedCalls } from '../core/object-calls.ts'
import {
  type Answer,
  BUSY,
  LeasedSockets,
  type Newcomer,
  SocketObject,
  type SocketSettings,
} from '../core/sockets.ts'
import { sendTo } from '../core/websocket.ts'
import { TopicReporter } from './topic-reporter.ts'

interface Settings extends Given<typeof TOPIC_SETTINGS>, PassSecrets, SocketSettings, MetricsEnv {
  readonly TOPIC_RELAYS: DurableObjectNamespace
}

interface RelayStub {
  relay(call: RelayCall): Promise<Tally>
}

type Verify = Extract<RelayEffect<WebSocket>, { kind: 'verify' }>

const TREE_KEY = 'tree'
const subtle = crypto.subtle as unknown as Subtle
const suite = { hash: nativeHash(subtle), signatures: nativeSignatures(subtle) }

export class TopicRelay extends SocketObject<Settings> {
  protected readonly className = 'TopicRelay'
  protected readonly sockets: LeasedSockets<Subscriber>
  readonly #topic: TopicAddress
  readonly #machine: Relay<WebSocket>
  readonly #signatures: TopicSignatures
  readonly #reporter: TopicReporter | undefined
  readonly #alarm: Alarm
  /** Calls through one stub keep their order. */
  readonly #relays = new OrderedCalls((node: string) => {
    const locationHint = regionOfNode(node)
    const name = relayObjectName(this.#topic, node)
    return this.env.TOPIC_RELAYS.getByName(name, locationHint && { locationHint }) as unknown as RelayStub
  })
  readonly #calls = new Set<Promise<unknown>>()
  #keys: RelayKeys | undefined
  /** Frames are handled one after another, although verification is asynchronous. */
  #handled: Promise<unknown> = Promise.resolve()
  #timer: { readonly atMs: number; readonly id: ReturnType<typeof setTimeout> } | undefined

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    const { topic, node } = parseRelayObjectName(ctx.id.name ?? '')
    this.#alarm = new Alarm(ctx, ctx.getWebSockets().length > 0)
    this.sockets = new LeasedSockets(ctx, env, {
      version: 1,
      silenceMs: TOPIC_SILENCE_MS,
      // The machine does not know a socket whose close event woke the object. Its attachment may carry the replay log and its speakers.
      onClose: (socket, attachment) => this.#give({ kind: 'leave', socket, attachment }),
    })
    const stored = ctx.storage.kv.get<StoredTree>(TREE_KEY)
    this.#topic = topic
    this.#machine = new Relay({
      node,
      nowMs: Date.now(),
      settings: readSettings(TOPIC_SETTINGS, env),
      unreadBytes: (socket) => socket.bufferedAmount,
      subscribers: [...this.sockets.all],
      stored,
    })
    this.#signatures = new TopicSignatures(subtle, suite, topic)
    this.#reporter = node === ROOT ? new TopicReporter(env, topic) : undefined
  }

  /** Answers GET /health. */
  probe(): number {
    return this.#machine.subscribers.size
  }

  /** Answers 307 if the newcomer belongs to another object. */
  protected async accept(upgrade: Newcomer): Promise<Answer> {
    const { headers, caller, lease, socket } = upgrade
    const keys = await this.#loadKeys()
    const newcomer = JSON.parse(decodeURIComponent(headers.get(RELAY_HEADER.newcomer) ?? '')) as TreeNewcomer
    const nowMs = Date.now()
    this.#sweep()
    const isAdmitted = this.sockets.admits(caller)
    const redirect = this.#machine.place(newcomer, nowMs)
    if (redirect !== undefined) {
      this.#give({ kind: 'wake' })
      return new Response(null, {
        status: 307,
        headers: { [RELAY_HEADER.redirect]: JSON.stringify(redirect) },
      })
    }
    if (!isAdmitted) return BUSY
    const { peer, tab, region, pass } = newcomer
    const address = caller.address ?? peer
    const subscriber = { peer, tab, region, address, joinedAtMs: nowMs, paidUntilMs: 0 }
    // The id of the lease begins with the node, so that the Worker finds this object for a renewal.
    this.sockets.add(upgrade, subscriber, { leaseId: `${this.#machine.tree.node}:${tab}` })
    const edgeKey = lease === undefined ? new Uint8Array() : keys.edgeKey.publicKey
    sendTo(socket, encodeFrames([{ kind: 'welcome', nowMs, node: this.#machine.tree.node, edgeKey, pass }]))
    this.#give({ kind: 'join', socket, subscriber, outside: newcomer.redirect?.outside })
    return undefined
  }

  /** Called by other objects of this topic. */
  async relay(call: RelayCall): Promise<Tally> {
    this.sockets.closeExpired()
    this.#sweep()
    const earlier = new Set(this.#calls)
    this.#give({ kind: 'call', call })
    // Without subscribers, only the caller can notice if we crash before we have passed this on.
    if (this.#machine.subscribers.size === 0)
      await Promise.all([...this.#calls].filter((each) => !earlier.has(each)))
    return this.#machine.replyTo(call, Date.now())
  }

  override async webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): Promise<void> {
    this.sockets.closeExpired()
    // A hostile client can ignore our close frame, and go on sending.
    if (!this.#machine.subscribers.has(socket)) return
    if (typeof message === 'string') return this.sockets.close(socket, 'malformed')
    if (message.byteLength > PEER_BATCH_MAX.bytes) return this.sockets.close(socket, 'too-large')
    const frames = decodeFrames(new Uint8Array(message))
    if (frames === undefined || frames.length === 0) return this.sockets.close(socket, 'malformed')
    this.#sweep()
    this.sockets.noteActive(socket)
    const handled = this.#handled.then(() => this.#handle(socket, frames))
    this.#handled = handled.catch(() => {})
    await handled
  }

  override alarm(): void {
    this.#alarm.rang()
    this.sockets.closeExpired()
    this.#give({ kind: 'wake' })
  }

  async #handle(socket: WebSocket, frames: readonly TopicFrame[]): Promise<void> {
    for (const frame of frames) {
      if (!this.#machine.subscribers.has(socket)) return
      const lease = this.sockets.leaseOf(socket)
      const maySend = ((lease?.denied ?? 0) & DENIED.send) === 0
      const verify = this.#give({ kind: 'frame', socket, frame, maySend })
      if (verify !== undefined) await this.#verify(verify, lease)
    }
  }

  async #verify({ socket, speaker, message }: Verify, lease: Lease | undefined): Promise<void> {
    const signatures = this.#signatures
    const isGenuine = await (message === undefined
      ? signatures.isSpeaker(speaker)
      : signatures.isMessageOf(speaker, message))
    if (!isGenuine) return this.sockets.close(socket, 'malformed')
    const allowed =
      message === undefined && lease !== undefined ? await this.#endorsed(speaker, lease) : speaker
    if (allowed !== undefined) this.#give({ kind: 'verified', socket, speaker: allowed, message })
  }

  /** A closed edge signs the socket's own speaker. It accepts another peer's only with such a signature. */
  async #endorsed(speaker: Speaker, lease: Lease): Promise<Speaker | undefined> {
    const { edgeKey } = await this.#loadKeys()
    if (speaker.peer !== lease.peer)
      return (await this.#signatures.isEndorsed(speaker, edgeKey.publicKey)) ? speaker : undefined
    // A key for a later hour would outlast the user's access by more than its lifetime.
    if (speaker.expiresAtMs > Date.now() + SPEAKER_LIFETIME_MS + RELAYED_AHEAD_MAX_MS) return undefined
    return this.#signatures.endorse(speaker, edgeKey, lease.user)
  }

  async #loadKeys(): Promise<RelayKeys> {
    this.#keys ??= await relayKeys(
      subtle,
      suite.hash,
      requiredSecret('PASS_SECRET', this.env.PASS_SECRET),
      this.#topic,
    )
    return this.#keys
  }

  /** Returns the verification that the machine asks for, if any. */
  #give(input: RelayInput<WebSocket>): Verify | undefined {
    const nowMs = Date.now()
    let verify: Verify | undefined
    for (const effect of this.#machine.receive(input, nowMs))
      if (effect.kind === 'verify') verify = effect
      else this.#perform(effect)
    const payer = 'socket' in input ? this.sockets.tagsOf(input.socket).payer : NOBODY
    this.#reporter?.observe(this.#machine, payer, nowMs)
    this.#setTimer(nowMs)
    if (this.#machine.needsAlarm) this.#alarm.noLaterThan(nowMs + CRASH_CHECK_MS)
    return verify
  }

  #setTimer(nowMs: number): void {
    const atMs = this.#machine.wakeAtMs
    if (atMs === this.#timer?.atMs) return
    if (this.#timer !== undefined) clearTimeout(this.#timer.id)
    const wake = () => {
      this.#timer = undefined
      this.#give({ kind: 'wake' })
    }
    this.#timer = atMs === undefined ? undefined : { atMs, id: setTimeout(wake, Math.ceil(atMs - nowMs)) }
  }

  #perform(effect: Exclude<RelayEffect<WebSocket>, Verify>): void {
    switch (effect.kind) {
      case 'write': {
        if (effect.sockets.length === 0) return
        const bytes = encodeFrames(effect.frames)
        for (const socket of effect.sockets) sendTo(socket, bytes)
        return
      }
      case 'sendGroups':
        return void this.#loadKeys()
          .then((keys) => keys.groupsOf(effect.peer, effect.count))
          .then((groups) => sendTo(effect.socket, encodeFrames([{ kind: 'groups', ...groups }])))
      case 'call': {
        const call: Promise<unknown> = this.#call(effect.to, effect.call).finally(() =>
          this.#calls.delete(call),
        )
        return void this.#calls.add(call)
      }
      case 'save':
        return this.sockets.save(effect.socket, effect.subscriber)
      case 'store':
        if (effect.stored === undefined) return void this.ctx.storage.kv.delete(TREE_KEY)
        return this.ctx.storage.kv.put(TREE_KEY, effect.stored)
      case 'close':
        return this.sockets.remove(effect.socket, effect.code)
    }
  }

  /** Tries twice. After that, the machine sees to it that the subscribers behind that object are told. */
  async #call(node: string, call: RelayCall): Promise<void> {
    const relay = (stub: RelayStub) => withDeadline(stub.relay(call), RELAY_CALL_TIMEOUT_MS)
    const tally = await this.#relays.call(node, relay).catch(() => undefined)
    this.#give({ kind: 'reply', from: node, call, tally })
  }

  #sweep(): void {
    this.sockets.sweep(TOPIC_SILENCE_MS / 2)
  }
}
