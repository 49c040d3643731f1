// The types of `waypost/topics`.

import type { WaypostError } from '../../protocol/core/base/errors.ts'
import type { GossipSettings } from '../../protocol/topics/gossip/limits.ts'
import type { CallOptions, ChannelOptions, Closable, Contact, On, SendOptions } from '../core/index.ts'

/** `timeoutMs` and `signal` limit the opening. Messages that fail the `schema` are not delivered and not passed on. */
export interface TopicOptions<Message> extends ChannelOptions<Message>, CallOptions {
  /** Encrypts the messages. Another password is another topic. Without one, the edge and every subscriber can read them. */
  readonly password?: string
  /** Timing of the repair between subscribers. The defaults suit the internet. */
  readonly gossip?: Partial<GossipSettings>
}

export interface Topic<Message = unknown> extends Closable {
  readonly name: string
  /** While it is 'reconnecting', messages travel between subscribers. */
  readonly state: 'joined' | 'reconnecting' | 'closed'
  /** Subscribers, this tab included. Above ten it is an estimate. */
  readonly size: number
  /**
   * Sends to all other subscribers. Resolves when the relay has taken the message. Without the relay, direct links deliver it at once, but the
   * call keeps waiting. Rejects with `not-allowed`, `rate-limited`, `too-large`, `aborted` or `closed`, or after 30 s with `timeout`, which
   * means that the outcome is unknown.
   */
  send(message: Message, options?: SendOptions): Promise<void>
  readonly on: On<TopicEvents<Message>>
}

export interface TopicEvents<Message> {
  /** Each message comes once. One that neighbours repaired may come after later ones. */
  message(message: Message, info: TopicMessageInfo): void
  /**
   * Messages may have been lost to this subscriber, for example during a long outage. Reload whatever state you derive from them.
   *
   * @example
   * scores.on('missed', async () => show(await fetchScores()))
   */
  missed(): void
  size(size: number): void
  /** `error` says why the edge closed the topic. */
  state(state: Topic['state'], error?: WaypostError): void
}

export interface TopicMessageInfo {
  readonly from: Contact
  /** Milliseconds since 1970, by the edge's clock as the sender knows it. It rises with each message of a tab. */
  readonly sentAt: number
  /** 'direct': another subscriber brought it. */
  readonly via: 'relay' | 'direct'
}
