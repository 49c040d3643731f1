// An open topic. It hosts the gossip machine, and connects it to the relay, the neighbours and the application.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import type { TopicCipher } from '../../protocol/topics/crypto/password.ts'
import { decodeFrames, encodeFrames, type TopicFrame } from '../../protocol/topics/frames.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import { Gossip } from '../../protocol/topics/gossip/machine.ts'
import { type Check, type GossipEffect, type GossipInput, RELAY } from '../../protocol/topics/gossip/types.ts'
import { TOPIC_PING_MS } from '../../protocol/topics/limits.ts'
import { timeOf } from '../../protocol/topics/message.ts'
import {
  type FeatureHost,
  type FeatureSocket,
  type FeatureSocketOptions,
  hostOf,
  Listeners,
  MachineRunner,
  nowMs,
  type SendOptions,
  type Waypost,
  wallClockMs,
} from '../core/index.ts'
import type { Topic, TopicEvents, TopicMessageInfo, TopicOptions } from './api.ts'
import { type Checked, TopicCodec } from './codec.ts'
import { Neighbours } from './neighbours.ts'
import { Publisher } from './publisher.ts'

interface RelayListener extends Pick<FeatureSocketOptions, 'answered' | 'lost' | 'ended'> {
  received(frames: readonly TopicFrame[]): void
}

/**
 * If the wall clock and the monotonic clock drift apart by more than this, the device has probably been
 * asleep.
 */
const SLEEP_MIN_MS = 5_000
/** How long a publisher waits for the edge's time after a sleep, before it falls back on its own estimate. */
const TIME_WAIT_MS = 10_000

/** The socket to a topic's relay. It encodes and decodes frames, and reconnects after the device has slept. */
export class RelaySocket {
  readonly socket: FeatureSocket
  readonly #listener: RelayListener
  /** The wall clock minus the monotonic clock, as of the last welcome. */
  #skewMs = wallClockMs() - nowMs()
  #endTimeWait: (() => void) | undefined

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
    if (this.socket.isAccepted) this.socket.send(encodeFrames(frames))
  }

  /**
   * Resolves once it is safe to timestamp a message. The monotonic clock may stop while the device sleeps,
   * and the relay would then refuse our messages as stale. After a sleep we therefore reconnect, because the
   * welcome carries the edge's time. Calls must not overlap.
   */
  async checkTime(): Promise<void> {
    const skewMs = wallClockMs() - nowMs()
    if (Math.abs(skewMs - this.#skewMs) < SLEEP_MIN_MS) return
    this.#skewMs = skewMs
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#endTimeWait = resolve
    this.socket.reconnect()
    await withDeadline(promise, TIME_WAIT_MS, () => {})
  }

  close(): void {
    this.#endTimeWait?.()
    this.socket.close()
  }

  receive(bytes: Uint8Array): void {
    // A relay sends a refusal only just before it closes the socket. If the client has never written to the
    // socket, workerd 1.20261208.1 reports that close ten seconds late. Most subscribers never write, so we
    // treat the refusal itself as the close.
    if (this.socket.isAccepted && bytes[0] === FRAME.refusal) return this.socket.refused(bytes[1] ?? 0)
    const frames = decodeFrames(bytes, 'relay')
    if (frames?.[0]?.kind === 'welcome') this.#welcomed(frames[0])
    if (frames) this.#listener.received(frames)
  }

  #welcomed(welcome: Extract<TopicFrame, { kind: 'welcome' }>): void {
    this.#skewMs = wallClockMs() - nowMs()
    this.#endTimeWait?.()
    this.socket.accepted(TOPIC_PING_MS, welcome.pass)
  }
}

/**
 * Maximum number of messages that are buffered until the first listener is added. Beyond that, the oldest is dropped and the topic emits
 * `missed`.
 */
const WAITING_MAX = 100

/**
 * Backs the `Topic` that one call of `openTopic` returns. Handles of the same topic share a subscription, but
 * close independently.
 */
class TopicHandle {
  readonly api: Topic
  readonly listeners = new Listeners<TopicEvents<unknown>>('topic', ['message', 'missed', 'size', 'state'])
  readonly #waiting: [message: unknown, info: TopicMessageInfo][] = []
  /** Like messages, the `missed` event is buffered until the application adds a listener for it. */
  #hasMissed = false
  #isClosed = false

  constructor(shared: Subscription) {
    const state = () => (this.#isClosed ? 'closed' : shared.state)
    const close = async () => {
      const released = shared.release(this)
      this.end()
      await released
    }
    this.api = {
      name: shared.name,
      error: undefined,
      get state() {
        return state()
      },
      get size() {
        return shared.size
      },
      send: (message, options) =>
        this.#isClosed ? Promise.reject(closedError(shared.name)) : shared.send(message, options),
      on: (event, listener) => {
        const remove = this.listeners.add(event, listener)
        // Deliver buffered messages in a microtask, so that the listener is never called before `on()` has returned.
        queueMicrotask(() => this.#deliverWaiting())
        return remove
      },
      close,
      [Symbol.asyncDispose]: close,
    }
  }

  deliver(message: unknown, info: TopicMessageInfo): void {
    this.#waiting.push([message, info])
    if (this.#waiting.length > WAITING_MAX) {
      this.#waiting.shift()
      this.#hasMissed = true
    }
    // Do nothing until there is a message listener. Otherwise, once the buffer is full, every further message would emit `missed`
    // again.
    if (this.listeners.has('message')) this.#deliverWaiting()
  }

  missed(): void {
    this.#hasMissed = true
    this.#deliverWaiting()
  }

  end(error?: WaypostError): void {
    if (this.#isClosed) return
    this.#isClosed = true
    Object.assign(this.api, { error })
    this.listeners.emit('state', 'closed', error)
  }

  #deliverWaiting(): void {
    while (this.listeners.has('message') && !this.#isClosed) {
      const next = this.#waiting.shift()
      if (next === undefined) break
      this.listeners.emit('message', ...next)
    }
    if (!this.#hasMissed || this.#isClosed || !this.listeners.has('missed')) return
    this.#hasMissed = false
    this.listeners.emit('missed')
  }
}

function closedError(name: string): WaypostError {
  return new WaypostError('closed', `the topic '${name}' is closed`, { hint: 'Call `openTopic` again.' })
}

/** How long `close` waits for pending messages to be confirmed. */
const FLUSH_TIMEOUT_MS = 1_000

export class Subscription {
  readonly name: string
  readonly schema: TopicOptions<unknown>['schema']
  state: Topic['state'] = 'reconnecting'
  size = 0
  /** Resolves when the relay has reported the topic's size. */
  readonly opened: Promise<void>
  readonly closed: AbortSignal
  readonly relay: RelaySocket
  readonly #host: FeatureHost
  readonly #codec: TopicCodec
  readonly #gossip: Gossip
  readonly #runner: MachineRunner<GossipInput, GossipEffect>
  readonly #publisher: Publisher
  readonly #neighbours: Neighbours
  readonly #handles = new Set<TopicHandle>()
  readonly #opening = Promise.withResolvers<void>()
  readonly #closing = new AbortController()
  /** Signature checks run sequentially, so that messages stay in order. */
  #checks: Promise<unknown> = Promise.resolve()

  constructor(waypost: Waypost, name: string, cipher: TopicCipher, options: TopicOptions<unknown>) {
    const host = hostOf(waypost, 'topics')
    this.#host = host
    this.name = name
    this.schema = options.schema
    this.opened = this.#opening.promise
    this.closed = this.#closing.signal
    this.#codec = new TopicCodec(host, name, cipher, options.schema)
    this.relay = new RelaySocket(host, name, cipher.tag, {
      received: (frames) => this.#fromRelay(frames),
      answered: (pingedAtMs) => this.#runner.dispatch({ kind: 'pong', pingedAtMs }),
      lost: () => {
        this.#runner.dispatch({ kind: 'relayLost' })
        this.#setState('reconnecting')
      },
      ended: (error) => this.end(error),
    })
    const settings = { ...GOSSIP_DEFAULTS, ...options.gossip }
    this.#gossip = new Gossip({ settings, random: Math.random })
    this.#runner = new MachineRunner(this.#gossip, (effect) => this.#perform(effect))
    this.#neighbours = new Neighbours({
      waypost,
      name: `topics/${cipher.tag}/${name}`,
      closed: this.closed,
      dispatch: (input) => this.#runner.dispatch(input),
      requestGroups: () => this.relay.send([{ kind: 'wantGroups' }]),
      dropped: host.dropped,
    })
    this.#publisher = new Publisher({
      name,
      codec: this.#codec,
      closed: this.closed,
      edgeTime: async () => {
        await this.relay.checkTime()
        return this.#gossip.edgeTime(nowMs())
      },
      compressFromBytes: () => this.#neighbours.compressFromBytes,
      dispatch: (input) => this.#runner.dispatch(input),
    })
    this.relay.socket.start()
  }

  /** `error` is undefined if the application closed the topic or the client. */
  end(error?: WaypostError): void {
    if (this.closed.aborted) return
    this.#closing.abort(error ?? closedError(this.name))
    this.#opening.reject(this.closed.reason)
    this.#runner.stop()
    this.relay.close()
    this.state = 'closed'
    for (const handle of this.#handles) handle.end(error)
  }

  /** The client has switched to another edge. */
  moved(): void {
    this.#runner.dispatch({ kind: 'moved' })
  }

  open(): Topic {
    const handle = new TopicHandle(this)
    this.#handles.add(handle)
    return handle.api
  }

  send(message: unknown, options?: SendOptions): Promise<void> {
    return this.#publisher.send(message, options)
  }

  /** Ends the subscription if this was its last handle. */
  async release(handle: TopicHandle): Promise<void> {
    this.#handles.delete(handle)
    if (this.#handles.size > 0) return
    await withDeadline(this.#publisher.flush(), FLUSH_TIMEOUT_MS, () => {})
    if (this.#handles.size === 0) this.end()
  }

  #fromRelay(frames: readonly TopicFrame[]): void {
    this.#runner.dispatch({ kind: 'frames', from: RELAY, frames })
    for (const frame of frames) {
      this.#neighbours.fromRelay(frame)
      if (frame.kind === 'welcome') this.#codec.trust(frame.edgeKey)
      if (frame.kind !== 'size') continue
      const hasChanged = frame.size !== this.size
      this.size = frame.size
      this.#setState('connected')
      this.#opening.resolve()
      if (hasChanged) for (const { listeners } of this.#handles) listeners.emit('size', frame.size)
    }
  }

  #perform(effect: GossipEffect): void {
    switch (effect.kind) {
      case 'send':
        if (effect.to === RELAY) return this.relay.send(effect.frames)
        return this.#neighbours.send(effect.to, effect.frames, this.#codec.session)
      case 'conduct':
        return this.#neighbours.report(effect.neighbour, effect.conduct)
      case 'check':
        this.#checks = this.#checks.then(() => this.#check(effect))
        return
      case 'deliver': {
        if (this.#host.isBlocked(effect.publisherKey.peer)) return
        const from = this.#codec.contactOf(effect.publisherKey)
        const sentAt = timeOf(effect.message.id, this.#gossip.edgeTime(nowMs()))
        const via = effect.from === RELAY ? 'relay' : 'direct'
        for (const handle of this.#handles) handle.deliver(effect.value, { from, sentAt, via })
        return
      }
      case 'missed':
        for (const handle of this.#handles) handle.missed()
        return
      case 'sent':
      case 'refused':
        return this.#publisher.answered(effect)
      case 'drop':
        return this.#host.dropped(effect.reason)
      case 'reconnect':
        return this.relay.socket.reconnect()
    }
  }

  async #check(check: Check): Promise<void> {
    const { publisherKey, message } = check
    let checked: Checked = { verdict: 'valid' }
    try {
      if (message === undefined) checked = await this.#codec.checkPublisherKey(publisherKey)
      else if (!this.#gossip.hasSeen(message.id))
        checked = await this.#codec.checkMessage(publisherKey, message)
    } catch {
      // The body does not decode, or the schema threw. The machine counts that as a dropped message.
      checked = { verdict: 'invalid' }
    }
    this.#runner.dispatch({ kind: 'checked', check, ...checked })
  }

  #setState(state: 'connected' | 'reconnecting'): void {
    if (this.state === state || this.state === 'closed') return
    this.state = state
    for (const { listeners } of this.#handles) listeners.emit('state', state)
  }
}
