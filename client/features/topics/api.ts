// The types of `waypost/topics`.

import type { GossipSettings } from '../../../protocol/features/topics/gossip/limits.ts'
import type {
  ChannelOptions,
  Contact,
  Handle,
  HandleEvents,
  HandleOptions,
  On,
  SendOptions,
} from '../../host/index.ts'

/**
 * The options of `openTopic()`. Messages that fail the `schema` are neither delivered nor
 * forwarded.
 */
export interface TopicOptions<Message> extends ChannelOptions<Message>, HandleOptions {
  /**
   * Encrypts the messages. The same name with a different password is a different topic. Without a
   * password, the edge and every subscriber can read the messages. Generate it with
   * `crypto.randomUUID()`, because the edge can test guesses offline.
   */
  readonly password?: string
  /**
   * Also links this client directly to some of the other subscribers that have this option, so that
   * messages keep flowing while the edge is unreachable. That takes more code, connections and
   * traffic, and **shows the user's IP address to strangers**. All open handles on a topic must
   * agree on it. Default: false, but true in Node.
   *
   * @example
   * const scores = openTopic(waypost, 'scores', { mesh: true })
   */
  readonly mesh?: boolean
  /**
   * Tunes how subscribers recover lost messages from each other, and so needs `mesh`. The defaults
   * suit typical internet connections.
   */
  readonly gossip?: Partial<GossipSettings>
}

/**
 * A subscription to a topic, as returned by `openTopic()`. While its state is `offline`, messages
 * travel only between subscribers that have the option `mesh`.
 */
export interface Topic<Message = unknown> extends Handle {
  readonly name: string
  /** Resolves once the relay has accepted the subscription. */
  readonly ready: Promise<Topic<Message>>
  /**
   * The number of subscribers, including this client. In topics with more than ten subscribers, it
   * is an estimate.
   */
  readonly size: number
  /**
   * Publishes a message to all other subscribers, and resolves once the relay has accepted it. If
   * the relay is unreachable, the call keeps waiting for it, although a `mesh` delivers the message
   * immediately.
   *
   * @throws {WaypostError} `not-allowed`, `rate-limited`, `too-large`, `aborted` or `closed`. After
   * 30 s it rejects with `timeout`, which means that the outcome is unknown, as does `read-only`.
   * @example
   * await news.send('The doors open at eight.')
   */
  send(message: Message, options?: TopicSendOptions): Promise<void>
  readonly on: On<TopicEvents<Message>>
}

/** The options of `topic.send()`. */
export interface TopicSendOptions extends SendOptions {
  /**
   * After the relay has accepted the message, also waits until this many different peers have
   * confirmed that they have it. It needs the option `mesh`, because only neighbours can confirm. A
   * subscriber has about six of them, or three on a phone. Default: 0. Maximum: 12.
   *
   * @example
   * await news.send('The vote is open.', { confirmations: 3, timeoutMs: 5_000 })
   */
  readonly confirmations?: number
}

/** The events of a topic. */
export interface TopicEvents<Message> extends HandleEvents {
  /**
   * A message arrived. Each message is delivered once, but one that was recovered from a neighbour,
   * or sent again after its publisher slept, may arrive out of order.
   */
  message(message: Message, info: TopicMessageInfo): void
  /**
   * This subscriber may have missed messages, for example during a long outage. Reload whatever
   * state you derive from them.
   *
   * @example
   * news.on('missed', async () => show(await (await fetch('/api/news')).json()))
   */
  missed(): void
  /** The number of subscribers changed. */
  size(size: number): void
}

/** The second argument of a topic's `message` listener. */
export interface TopicMessageInfo {
  readonly from: Contact
  /**
   * When the message was sent, on the edge's clock. The value increases with each message
   * from the same client.
   */
  readonly sentAt: Date
  /** 'direct' means that another subscriber delivered the message. */
  readonly via: 'relay' | 'direct'
}
