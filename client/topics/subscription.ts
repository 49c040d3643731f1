// An open topic. It hosts the gossip machine, and connects it to the relay, the neighbours and the
// application.

import { SerialQueue, withDeadline } from '../../protocol/core/base/promises.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import type { TopicCipher } from '../../protocol/topics/crypto/password.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import { Gossip } from '../../protocol/topics/gossip/machine.ts'
import {
  type Check,
  type GossipEffect,
  type GossipInput,
  RELAY,
} from '../../protocol/topics/gossip/types.ts'
import { TOPIC_PING_MS, TOPIC_SWEEPERS } from '../../protocol/topics/limits.ts'
import { timeOf } from '../../protocol/topics/message.ts'
import {
  type FeatureHost,
  type FeatureSocket,
  type Handle,
  MachineRunner,
  nowMs,
  type OpenHandle,
  oncePer,
  type Resource,
  wallClockMs,
} from '../core/index.ts'
import { type FeatureSocketOptions, getEdges, getExtensions } from '../core/internals.ts'
import type { Topic, TopicEvents, TopicMessageInfo, TopicOptions, TopicSendOptions } from './api.ts'
import { type Checked, NO_VALUE, TopicCodec } from './codec.ts'
import { Neighbours } from './neighbours.ts'
import { Publisher } from './publisher.ts'
import { reportLinks, traceMessage } from './telemetry.ts'

interface RelayListener
  extends Pick<FeatureSocketOptions, 'withPing' | 'answered' | 'lost' | 'ended'> {
  received(frames: readonly TopicFrame[]): void
}

/**
 * If the wall clock and the monotonic clock drift apart by more than this, the device has probably
 * been asleep.
 */
const SLEEP_MIN_MS = 5_000
/**
 * How long a publisher waits for the edge's time after a sleep, before it falls back on its own
 * estimate.
 */
const TIME_WAIT_MS = 10_000

/**
 * The socket to a topic's relay. It encodes and decodes frames, and reconnects after the device has
 * slept.
 */
export class RelaySocket {
  readonly socket: FeatureSocket
  readonly #listener: RelayListener
  /** The wall clock minus the monotonic clock, as of the last welcome. */
  #skewMs = wallClockMs() - nowMs()
  /** Set while we wait for a welcome to tell us the edge's time. */
  #timeWait: PromiseWithResolvers<void> | undefined

  constructor(host: FeatureHost, name: string, tag: string, listener: RelayListener) {
    this.#listener = listener
    this.socket = host.edge.createSocket({
      ...listener,
      path: `v1/topics/${encodeURIComponent(name)}${tag && `?tag=${tag}`}`,
      room: name,
      received: (bytes) => this.receive(bytes),
    })
  }

  /** Frames are dropped while the socket is not connected. */
  send(frames: readonly TopicFrame[]): void {
    if (this.socket.isAccepted) {
      this.socket.send(encodeFrames(frames))
    }
  }

  /**
   * Resolves once it is safe to timestamp a message. The monotonic clock may stop while the device
   * sleeps, and the relay would then refuse our messages as stale. After a sleep we therefore
   * reconnect, because the welcome carries the edge's time. Calls must not overlap.
   */
  async checkTime(): Promise<void> {
    const skewMs = wallClockMs() - nowMs()
    if (Math.abs(skewMs - this.#skewMs) >= SLEEP_MIN_MS) {
      this.#skewMs = skewMs
      this.reconnectForTime()
    }

    if (this.#timeWait !== undefined) {
      await withDeadline(this.#timeWait.promise, TIME_WAIT_MS, () => this.#endTimeWait())
    }
  }

  reconnectForTime(): void {
    this.#timeWait ??= Promise.withResolvers<void>()
    this.socket.reconnect()
  }

  #endTimeWait(): void {
    this.#timeWait?.resolve()
    this.#timeWait = undefined
  }

  close(): void {
    this.#endTimeWait()
    this.socket.close()
  }

  receive(bytes: Uint8Array): void {
    // A relay sends a refusal only just before it closes the socket. If the client has never
    // written to the socket, workerd 1.20261208.1 reports that close ten seconds late. Most
    // subscribers never write, so we treat the refusal itself as the close.
    if (this.socket.isAccepted && bytes[0] === FRAME.refusal) {
      return this.socket.refused(bytes[1] ?? 0)
    }

    const frames = decodeFrames(bytes, 'relay')
    if (frames?.[0]?.kind === 'welcome') {
      this.#welcomed(frames[0])
    }

    if (frames) {
      this.#listener.received(frames)
    }
  }

  #welcomed(welcome: Extract<TopicFrame, { kind: 'welcome' }>): void {
    this.#skewMs = wallClockMs() - nowMs()
    this.#endTimeWait()
    this.socket.accepted(TOPIC_PING_MS, welcome.pass)
  }
}

/**
 * Maximum number of messages that are buffered until the first listener is added. Beyond that, the
 * oldest is dropped and the topic emits `missed`.
 */
const WAITING_MAX = 100

type Events = TopicEvents<unknown>

/** Holds one handle's messages until it has a listener for them. */
class Inbox {
  readonly #handle: OpenHandle<Events>
  readonly #waiting: [message: unknown, info: TopicMessageInfo][] = []
  /** Like messages, the `missed` event is buffered until the application adds a listener for it. */
  #hasMissed = false

  constructor(handle: OpenHandle<Events>) {
    this.#handle = handle
    handle.onListener = () => this.#deliverWaiting()
  }

  deliver(message: unknown, info: TopicMessageInfo): void {
    this.#waiting.push([message, info])

    if (this.#waiting.length > WAITING_MAX) {
      this.#waiting.shift()
      this.#hasMissed = true
    }

    // Do nothing until there is a message listener. Otherwise, once the buffer is full, every
    // further message would emit `missed` again.
    if (this.#handle.listeners.has('message')) {
      this.#deliverWaiting()
    }
  }

  missed(): void {
    this.#hasMissed = true
    this.#deliverWaiting()
  }

  #deliverWaiting(): void {
    const { listeners, signal } = this.#handle
    while (listeners.has('message') && !signal.aborted) {
      const next = this.#waiting.shift()
      if (next === undefined) {
        break
      }

      listeners.emit('message', ...next)
    }

    if (!this.#hasMissed || signal.aborted || !listeners.has('missed')) {
      return
    }

    this.#hasMissed = false
    listeners.emit('missed')
  }
}

/** How long `close` waits for pending messages to be confirmed. */
const FLUSH_TIMEOUT_MS = 1_000

export class Subscription {
  readonly #name: string
  #size = 0
  readonly #opening = Promise.withResolvers<Subscription>()
  /** Resolves when the relay has reported the topic's size. */
  readonly opened = this.#opening.promise
  readonly #relay: RelaySocket
  readonly #resource: Resource<Events>
  readonly #host: FeatureHost
  readonly #codec: TopicCodec
  readonly #gossip: Gossip
  readonly #runner: MachineRunner<GossipInput, GossipEffect>
  readonly #publisher: Publisher
  readonly #neighbours: Neighbours
  readonly #inboxOf = oncePer((handle: OpenHandle<Events>) => new Inbox(handle))
  /** Signature checks run sequentially, so that messages stay in order. */
  readonly #checks = new SerialQueue()
  /** True from a switch to another edge until its relay has welcomed us. */
  #hasMoved = false

  constructor(
    host: FeatureHost,
    name: string,
    cipher: TopicCipher,
    options: TopicOptions<unknown>,
    resource: Resource<Events>,
  ) {
    this.#host = host
    this.#name = name
    this.#resource = resource

    // Unlike `resource.closed`, this signal waits until the last messages have been sent.
    const closing = new AbortController()
    this.#codec = new TopicCodec(host, name, cipher, options.schema)
    this.#relay = new RelaySocket(host, name, cipher.tag, {
      received: (frames) => this.#fromRelay(frames),
      withPing: () => this.#sweep(),
      answered: (pingedAtMs) => this.#runner.dispatch({ kind: 'pong', pingedAtMs }),
      lost: () => {
        this.#runner.dispatch({ kind: 'relayLost' })
        this.#resource.setState('reconnecting')
      },
      ended: (error) => void resource.end(error),
    })

    const settings = { ...GOSSIP_DEFAULTS, ...options.gossip }
    this.#gossip = new Gossip({ settings, random: Math.random })
    this.#runner = new MachineRunner(this.#gossip, (effect) => this.#perform(effect))
    this.#neighbours = new Neighbours({
      waypost: host.waypost,
      name: `topics/${cipher.tag}/${name}`,
      closed: closing.signal,
      dispatch: (input) => this.#runner.dispatch(input),
      requestGroups: () => this.#relay.send([{ kind: 'wantGroups' }]),
      dropped: host.report.dropped,
    })

    reportLinks(host, this.#neighbours, closing.signal)
    this.#publisher = new Publisher({
      name,
      trace: (message, sent) => traceMessage(host, message, sent),
      codec: this.#codec,
      dropped: host.report.dropped,
      closed: closing.signal,
      edgeTime: async () => {
        await this.#relay.checkTime()
        return this.#gossip.edgeTime(nowMs())
      },
      compressFromBytes: () =>
        options.compress === false ? Number.POSITIVE_INFINITY : this.#neighbours.compressFromBytes,
      dispatch: (input) => this.#runner.dispatch(input),
    })

    const stopWatching = getEdges(host).on('moved', () => {
      this.#hasMoved = true
      this.#runner.dispatch({ kind: 'moved' })
    })
    resource.timeoutError = () => this.#relay.socket.errorOf('unreachable')
    resource.onEnd = async (error) => {
      if (error === undefined) {
        await withDeadline(this.#publisher.flush(), FLUSH_TIMEOUT_MS, () => {})
      }

      closing.abort(resource.closed.reason)
      stopWatching()
      this.#runner.stop()
      this.#relay.close()
    }

    this.#relay.socket.start()
  }

  apiOf(handle: OpenHandle<Events>): Omit<Topic, keyof Handle> {
    const subscription = this
    const api = {
      name: this.#name,
      get size() {
        return subscription.#size
      },
      send: (message: unknown, options?: TopicSendOptions) =>
        this.#publisher.send(message, options),
    }

    return handle.guard(api, { send: 1 })
  }

  #eachInbox(act: (inbox: Inbox) => void): void {
    for (const handle of [...this.#resource.handles]) {
      act(this.#inboxOf(handle))
    }
  }

  /**
   * Returns a sweep request if it is our turn. A lone subscriber sends none, because there is
   * nobody to remove.
   */
  #sweep(): Uint8Array | undefined {
    const isOurTurn = this.#size > 1 && Math.random() * this.#size < TOPIC_SWEEPERS
    return isOurTurn ? encodeFrames([{ kind: 'sweep' }]) : undefined
  }

  #fromRelay(frames: readonly TopicFrame[]): void {
    this.#runner.dispatch({ kind: 'frames', from: RELAY, frames })
    for (const frame of frames) {
      this.#neighbours.fromRelay(frame)

      if (frame.kind === 'welcome') {
        this.#welcomed(frame.edgeKey)
      }

      if (frame.kind !== 'size') {
        continue
      }

      const hasChanged = frame.size !== this.#size
      this.#size = frame.size
      this.#resource.setState('connected')
      this.#opening.resolve(this)

      if (hasChanged) {
        this.#resource.emit('size', frame.size)
      }
    }
  }

  #welcomed(edgeKey: Uint8Array): void {
    this.#codec.trust(edgeKey)

    if (this.#hasMoved) {
      this.#hasMoved = false
      void this.#publisher.announceLastMessage()
    }
  }

  #perform(effect: GossipEffect): void {
    switch (effect.kind) {
      case 'send':
        if (effect.to === RELAY) {
          return this.#relay.send(effect.frames)
        }
        return this.#neighbours.send(effect.to, effect.frames, this.#codec.session)

      case 'conduct':
        return this.#neighbours.report(effect.neighbour, effect.conduct)

      case 'check':
        void this.#checks.run(() => this.#check(effect))
        return

      case 'deliver': {
        if (effect.value === NO_VALUE || this.#host.peers.isBlocked(effect.publisherKey.peer)) {
          return
        }

        const from = this.#codec.contactOf(effect.publisherKey)
        const { isImpostor } = getExtensions(this.#host)
        if (from.userId !== undefined && isImpostor?.(from.userId, from.id)) {
          return this.#host.report.dropped('wrong-peer')
        }

        const sentAt = new Date(timeOf(effect.message.id, this.#gossip.edgeTime(nowMs())))
        const via = effect.from === RELAY ? 'relay' : 'direct'
        traceMessage(this.#host, effect.message, via)

        return this.#eachInbox((inbox) => inbox.deliver(effect.value, { from, sentAt, via }))
      }

      case 'missed':
        return this.#eachInbox((inbox) => inbox.missed())

      case 'sent':
      case 'confirmed':
      case 'refused':
        return this.#publisher.answered(effect)

      case 'stale':
        return this.#publisher.dateAgain(effect.id)

      case 'drop':
        return this.#host.report.dropped(effect.reason)

      case 'reconnect':
        return this.#relay.reconnectForTime()
    }
  }

  async #check(check: Check): Promise<void> {
    const { publisherKey, message } = check
    let checked: Checked = { verdict: 'valid' }

    try {
      if (message === undefined) {
        checked = await this.#codec.checkPublisherKey(publisherKey)
      } else if (!this.#gossip.hasSeen(message.id)) {
        checked = await this.#codec.checkMessage(publisherKey, message)
      }
    } catch {
      // The body does not decode, or the schema threw. The machine counts that as a dropped
      // message.
      checked = { verdict: 'invalid' }
    }

    this.#runner.dispatch({ kind: 'checked', check, ...checked })
  }
}
