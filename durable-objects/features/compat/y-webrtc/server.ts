// A network's signaling server for y-webrtc clients. Clients
// subscribe to topics, and whatever is published to a topic goes to all of its subscribers.
// Subscriptions are saved only with their sockets, so they survive hibernation, and a crash leaves
// no stale subscriber. The constructor rebuilds the index by topic from them.

import { COMPAT_BINDING } from '../../../../protocol/core/edge/compat/object-name.ts'
import {
  areTopicsWithinLimits,
  buildPublishFrame,
  parseYWebrtcFrame,
  Y_WEBRTC_LIMITS,
  Y_WEBRTC_PING,
  Y_WEBRTC_PONG,
} from '../../../../protocol/features/compat/y-webrtc/frames.ts'
import { CompatServer } from '../../../core/compat/compat-server.ts'
import { CompatSockets } from '../../../core/compat/compat-sockets.ts'
import type { AcceptResult } from '../../../core/sockets/socket-object.ts'
import type { SocketSettings } from '../../../core/sockets/sockets.ts'
import type { Upgrade } from '../../../core/sockets/upgrade.ts'

export class YWebrtcHub extends CompatServer {
  readonly #subscribers = new Map<string, Set<WebSocket>>()
  readonly sockets = new CompatSockets<readonly string[]>(this.ctx, this.env, {
    binding: COMPAT_BINDING,
    limits: Y_WEBRTC_LIMITS,
    onLeave: (socket, topics) => this.#unsubscribe(socket, topics),
  })

  constructor(ctx: DurableObjectState, env: SocketSettings) {
    super(ctx, env)
    ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair(Y_WEBRTC_PING, Y_WEBRTC_PONG))

    for (const { socket, data: saved } of this.sockets.listData()) {
      this.#addSubscriber(socket, saved)
    }
  }

  accept(upgrade: Upgrade): AcceptResult {
    return this.sockets.acceptOrRefuse(upgrade)
  }

  webSocketMessage(socket: WebSocket, data: ArrayBuffer | string): void {
    const length = typeof data === 'string' ? data.length : data.byteLength
    const isWithinLimits = this.sockets.charge(socket, length)
    if (!isWithinLimits) {
      return
    }

    const frame = typeof data === 'string' ? parseYWebrtcFrame(data) : undefined
    if (frame === undefined) {
      this.sockets.close(socket, 'malformed')
      return
    }

    switch (frame.type) {
      case 'ping':
        this.sockets.send(socket, Y_WEBRTC_PONG)
        return
      case 'publish':
        return this.#publish(socket, frame.topic, frame.dataJson)
      case 'subscribe':
        return this.#subscribe(socket, frame.topics)
      case 'unsubscribe':
        return this.#unsubscribe(socket, frame.topics)
    }
  }

  #publish(from: WebSocket, topic: string, dataJson: string): void {
    const subscribers = this.#subscribers.get(topic)
    if (subscribers === undefined) {
      return
    }

    // One frame becomes a copy for each subscriber, so the copies have a limit of their own.
    if (!this.sockets.chargeFanOut(from, subscribers.size, topic.length + dataJson.length)) {
      return
    }

    // The subscriber count must not include clients that have silently disconnected.
    this.sockets.closeDead(subscribers)

    const frame = buildPublishFrame(topic, dataJson, subscribers.size)
    for (const socket of subscribers) {
      this.sockets.send(socket, frame)
    }
  }

  #subscribe(socket: WebSocket, topics: readonly string[]): void {
    const subscriptions = [...new Set([...(this.sockets.getData(socket) ?? []), ...topics])]
    if (areTopicsWithinLimits(subscriptions)) {
      this.sockets.setData(socket, subscriptions)
      this.#addSubscriber(socket, subscriptions)
    } else {
      this.sockets.close(socket, 'too-large')
    }
  }

  #unsubscribe(socket: WebSocket, topics: readonly string[]): void {
    for (const topic of topics) {
      const subscribers = this.#subscribers.get(topic)
      subscribers?.delete(socket)

      if (subscribers?.size === 0) {
        this.#subscribers.delete(topic)
      }
    }

    const saved = this.sockets.getData(socket) ?? []
    const remaining = saved.filter((topic) => this.#subscribers.get(topic)?.has(socket))
    this.sockets.setData(socket, remaining)
  }

  #addSubscriber(socket: WebSocket, topics: readonly string[]): void {
    for (const topic of topics) {
      const subscribers = this.#subscribers.get(topic) ?? new Set<WebSocket>()
      this.#subscribers.set(topic, subscribers.add(socket))
    }
  }
}
