// An open topic. It hosts the gossip machine (protocol/features/topics/gossip), which decides what
// to deliver, forward and request, and connects that to the relay, the neighbours and the
// application.
//
// All handles on a topic share one subscription, which reaches them through the core's `Resource`:
// that holds their state and emits their events.

import { SerialQueue, withDeadline } from '../../../protocol/core/base/promises.ts'
import { CLOSE_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import type { TopicCipher } from '../../../protocol/features/topics/crypto/password.ts'
import { encodeFrames, type TopicFrame } from '../../../protocol/features/topics/frames.ts'
import { GOSSIP_DEFAULTS } from '../../../protocol/features/topics/gossip/limits.ts'
import { Gossip } from '../../../protocol/features/topics/gossip/machine.ts'
import {
  type DeliverEffect,
  type GossipEffect,
  type GossipInput,
  type PermitCheck,
  RELAY,
  type SignatureCheck,
} from '../../../protocol/features/topics/gossip/types.ts'
import { TOPIC_SWEEPERS } from '../../../protocol/features/topics/limits.ts'
import { messageTimeMs } from '../../../protocol/features/topics/message.ts'
import {
  type FeatureHost,
  getEdges,
  getExtensions,
  MachineRunner,
  nowMs,
  type OpenHandle,
  oncePer,
  type Resource,
} from '../../host/index.ts'
import type { TopicEvents, TopicMessageInfo, TopicOptions, TopicSendOptions } from './api.ts'
import { NO_VALUE, TopicCodec } from './codec.ts'
import { Neighbours } from './neighbours.ts'
import { Publisher } from './publisher.ts'
import { RelaySocket } from './relay-socket.ts'
import { reportLinks, traceReceived, traceSent } from './telemetry.ts'

type Events = TopicEvents<unknown>

/**
 * Maximum number of messages that are buffered until the first listener is added. Beyond that, the
 * oldest is dropped and the topic emits `missed`.
 */
const WAITING_MAX = 100

/** The size from which messages are compressed, unless an overlay supplies its own threshold. */
const COMPRESS_FROM_BYTES = 512

export class Subscription {
  readonly #name: string
  #topicSize = 0
  readonly #relay: RelaySocket
  readonly #resource: Resource<Events>
  readonly #host: FeatureHost
  readonly #codec: TopicCodec
  readonly #gossip: Gossip
  readonly #runner: MachineRunner<GossipInput, GossipEffect>
  readonly #publisher: Publisher
  /** Undefined without the option `mesh`. */
  readonly #neighbours: Neighbours | undefined
  readonly #getInbox = oncePer((handle: OpenHandle<Events>) => new TopicInbox(handle))
  /** The machine's checks run one at a time, so that messages stay in order. */
  readonly #checks = new SerialQueue()
  /** Aborted at the end. Unlike `resource.closed`, it waits until the last messages were sent. */
  readonly #closing = new AbortController()
  readonly #stopWatchingEdges: () => void
  /** True from a switch to another edge until its relay has welcomed us. */
  #hasSwitchedEdge = false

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
    this.#codec = new TopicCodec(host, name, cipher, options.schema)

    const settings = { ...GOSSIP_DEFAULTS, ...options.gossip }
    this.#gossip = new Gossip({ settings, random: Math.random })
    this.#runner = new MachineRunner(this.#gossip, (effect) => this.#perform(effect))

    this.#relay = this.#createRelaySocket(cipher.tag)
    this.#publisher = this.#createPublisher(options)

    if (options.mesh) {
      const neighbours = this.#createNeighbours(cipher.tag)
      this.#neighbours = neighbours
      reportLinks(host, () => neighbours.endpoints, this.#closing.signal)
    } else {
      // Nobody will ask us for the messages that we receive, so the machine need not cache them.
      this.#runner.dispatch({ kind: 'forwardingChanged', isForwarder: false })
    }

    this.#stopWatchingEdges = getEdges(host).on('moved', () => this.#onEdgeSwitched())
    resource.timeoutError = () => this.#relay.toUnreachableError()
    resource.onEnd = (error) => this.#shutDown(error)

    this.#relay.start()
  }

  #createRelaySocket(tag: string): RelaySocket {
    return new RelaySocket(this.#host, this.#name, tag, {
      onFrames: (frames) => this.#onRelayFrames(frames),
      getPingMessage: () => this.#drawSweepFrame(),
      onPong: (pingedAtMs) => this.#runner.dispatch({ kind: 'pong', pingedAtMs }),
      onLost: () => {
        this.#runner.dispatch({ kind: 'relayLost' })

        if (this.#resource.state === 'online') {
          this.#resource.setState('offline')
        } else {
          this.#resource.setFailure(this.#relay.toUnreachableError())
        }
      },
      onEnd: (error) => void this.#resource.end(error),
    })
  }

  #createNeighbours(tag: string): Neighbours {
    return new Neighbours({
      waypost: this.#host.waypost,
      name: `topics/${tag}/${this.#name}`,
      closed: this.#closing.signal,
      dispatch: (input) => this.#runner.dispatch(input),
      requestGroups: () => this.#relay.send([{ kind: 'wantGroups' }]),
      report: this.#host.report,
    })
  }

  #createPublisher({ compress, mesh }: TopicOptions<unknown>): Publisher {
    return new Publisher({
      name: this.#name,
      hasMesh: mesh === true,
      trace: (message, result) => traceSent(this.#host, message, result),
      codec: this.#codec,
      dropped: this.#host.report.dropped,
      closed: this.#closing.signal,
      waitForEdgeTime: async () => {
        await this.#relay.waitForEdgeTime()
        return this.#gossip.edgeTime(nowMs())
      },
      compressFromBytes: () =>
        compress === false
          ? Number.POSITIVE_INFINITY
          : (this.#neighbours?.compressFromBytes ?? COMPRESS_FROM_BYTES),
      dispatch: (input) => this.#runner.dispatch(input),
    })
  }

  /**
   * After a normal close, pending messages get a moment to be accepted before the socket closes.
   */
  async #shutDown(error: Error | undefined): Promise<void> {
    if (error === undefined) {
      await withDeadline(this.#publisher.flush(), CLOSE_TIMEOUT_MS, () => {})
    }

    this.#closing.abort(this.#resource.closed.reason)
    this.#stopWatchingEdges()
    this.#runner.stop()
    this.#relay.close()
  }

  get size(): number {
    return this.#topicSize
  }

  send(message: unknown, options: TopicSendOptions): Promise<void> {
    return this.#publisher.send(message, options)
  }

  #forEachInbox(action: (inbox: TopicInbox) => void): void {
    for (const handle of [...this.#resource.handles]) {
      action(this.#getInbox(handle))
    }
  }

  // ---- the relay --------------------------------------------------------------------------------

  /**
   * The relay removes subscribers that have gone silent when it receives a `sweep` frame. Each
   * subscriber adds one to its ping at random, so that about `TOPIC_SWEEPERS` of them do so in each
   * round of pings. A lone subscriber sends none, because there is nobody to remove.
   */
  #drawSweepFrame(): Uint8Array | undefined {
    const isOurTurn = this.#topicSize > 1 && Math.random() * this.#topicSize < TOPIC_SWEEPERS
    return isOurTurn ? encodeFrames([{ kind: 'sweep' }]) : undefined
  }

  #onRelayFrames(frames: readonly TopicFrame[]): void {
    this.#runner.dispatch({ kind: 'frames', from: RELAY, frames })

    for (const frame of frames) {
      this.#neighbours?.onRelayFrame(frame)

      if (frame.kind === 'welcome') {
        this.#onWelcome(frame.edgeKey)
      } else if (frame.kind === 'size') {
        this.#onSize(frame.size)
      }
    }
  }

  #onSize(size: number): void {
    const hasChanged = size !== this.#topicSize
    this.#topicSize = size

    this.#resource.setState('online')

    if (hasChanged) {
      this.#resource.emit('size', size)
    }
  }

  #onEdgeSwitched(): void {
    this.#hasSwitchedEdge = true
    this.#runner.dispatch({ kind: 'edgeSwitched' })
  }

  #onWelcome(edgeKey: Uint8Array): void {
    this.#codec.setEdgeKey(edgeKey)

    // The subscribers at the new edge may lack our last message, so we tell them its id.
    if (this.#hasSwitchedEdge) {
      this.#hasSwitchedEdge = false
      void this.#publisher.announceLastMessage()
    }
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: GossipEffect): void {
    switch (effect.kind) {
      case 'send':
        if (effect.to === RELAY) {
          return this.#relay.send(effect.frames)
        }
        return this.#neighbours?.send(effect.to, effect.frames, this.#codec.ownCertificateId)

      case 'rateNeighbour':
        return this.#neighbours?.rate(effect.neighbour, effect.conduct)

      case 'checkCertificate':
      case 'checkMessage':
        return void this.#checks.run(() => this.#checkSignature(effect))

      case 'checkPermit':
        return void this.#checks.run(() => this.#checkPermit(effect))

      case 'deliver':
        return this.#deliver(effect)

      case 'missed':
        return this.#forEachInbox((inbox) => inbox.reportMissed())

      case 'accepted':
      case 'confirmed':
      case 'refused':
        return this.#publisher.onOutcome(effect)

      case 'signAgain':
        return this.#publisher.signAgain(effect.id)

      case 'drop':
        return this.#host.report.dropped(effect.reason)

      case 'reconnect':
        return this.#relay.reconnectToSyncClock()
    }
  }

  async #checkPermit(check: PermitCheck): Promise<void> {
    const holder = { peer: check.peer, connectionId: check.from }
    const isValid = await this.#codec.checkPermit(holder, check.permit)
    this.#runner.dispatch({ kind: 'permitChecked', check, isValid })
  }

  /** Verifies a certificate or a message, unless another copy was verified while it waited. */
  async #checkSignature(check: SignatureCheck): Promise<void> {
    if (check.kind === 'checkMessage' && this.#gossip.hasSeen(check.message.id)) {
      return this.#runner.dispatch({ kind: 'checked', check, verdict: 'duplicate' })
    }

    const checking =
      check.kind === 'checkCertificate'
        ? this.#codec.checkCertificate(check.certificate)
        : this.#codec.checkMessage(check.certificate, check.message)
    const result = await checking.catch(this.#host.report.failure('verifying a message'))

    this.#runner.dispatch({ kind: 'checked', check, verdict: 'unacceptable', ...result })
  }

  /** Passes a verified message to every handle, unless it is empty, blocked or from an impostor. */
  #deliver(effect: DeliverEffect): void {
    const { value, certificate, message } = effect
    if (value === NO_VALUE || this.#host.peers.isBlocked(certificate.peer)) {
      return
    }

    const from = this.#codec.getSender(certificate)
    const { isImpostor } = getExtensions(this.#host)
    if (from.userId !== undefined && isImpostor?.(from.userId, from.id)) {
      return this.#host.report.dropped('wrong-peer')
    }

    const sentAt = new Date(messageTimeMs(message.id, this.#gossip.edgeTime(nowMs())))
    const via = effect.from === RELAY ? 'relay' : 'direct'
    traceReceived(this.#host, message, via)

    this.#forEachInbox((inbox) => inbox.deliver(value, { from, sentAt, via }))
  }
}

/** Holds the messages of one handle until the application has added a listener for them. */
class TopicInbox {
  readonly #handle: OpenHandle<TopicEvents<unknown>>
  readonly #waiting: { readonly message: unknown; readonly info: TopicMessageInfo }[] = []
  /** Like messages, the `missed` event is buffered until the application adds a listener for it. */
  #hasMissed = false

  constructor(handle: OpenHandle<TopicEvents<unknown>>) {
    this.#handle = handle
    handle.onListener = () => this.#deliverWaiting()
  }

  deliver(message: unknown, info: TopicMessageInfo): void {
    this.#waiting.push({ message, info })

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

  reportMissed(): void {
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

      listeners.emit('message', next.message, next.info)
    }

    if (this.#hasMissed && listeners.has('missed') && !signal.aborted) {
      this.#hasMissed = false
      listeners.emit('missed')
    }
  }
}
