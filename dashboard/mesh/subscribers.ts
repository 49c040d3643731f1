// The subscribers of one topic, and how each message reached them.

import type { Device } from './device/main.ts'
import { type Peer, PeerGroup } from './peer-group.ts'

/** Older messages are forgotten. */
const MESSAGES_MAX = 4

type Subscriber = Peer & ReturnType<Device['subscribe']>

export interface Arrival {
  readonly afterMs: number
  /** A topic tells whether the edge or a peer delivered the first copy, but not which peer. */
  readonly via: 'relay' | 'direct'
  /** True if it came from a peer, and the receiver has no link to the sender. */
  readonly isPassedOn: boolean
}

export interface Message {
  /** What is sent. It starts with a number, so that two messages with the same text differ. */
  readonly payload: string
  readonly text: string
  readonly sender: string
  readonly sentAtMs: number
  /** By the name of the receiver. */
  readonly arrivals: Map<string, Arrival>
  /** The outcome of `send`, which waits for the edge even if all peers have the message. */
  confirmation: 'waiting' | 'confirmed' | 'timed-out' | 'failed'
}

export class Subscribers extends PeerGroup<Subscriber> {
  /** Newest first. The first one is sent as soon as the peers are linked. */
  readonly messages: Message[] = []
  /** Each visit has a topic of its own, whose name nobody can guess. */
  readonly #topicName = `gossip-${crypto.getRandomValues(new Uint32Array(4)).join('-')}`
  #sentCount = 0

  protected createPeer(name: string, device: Device, edge: string): Subscriber {
    const subscriber = { name, ...device.subscribe(edge, this.#topicName) }
    this.#listenTo(subscriber)
    return subscriber
  }

  protected async begin(signal: AbortSignal): Promise<void> {
    await Promise.all(this.peers.map(({ topic }) => topic.ready))
    await this.untilLinked(this.peers, signal)
    await this.send('Ada', 'The hike starts at nine.')
  }

  protected isOnline({ topic }: Subscriber): boolean {
    return topic.state === 'online'
  }

  protected isHighlighted({ name }: Subscriber): boolean {
    const [latest] = this.messages
    return latest?.sender === name || latest?.arrivals.has(name) === true
  }

  #listenTo({ name, waypost, topic }: Subscriber): void {
    topic.on('state', (state, error) => {
      if (state === 'closed' && error !== undefined) {
        this.showProblem(`${name} was disconnected`, error)
      }

      this.onChange()
    })

    topic.on('message', (payload, { from, via }) => {
      const isLinked = waypost.status().links.some((link) => link.peer === from.id && link.via)
      const isPassedOn = via === 'direct' && !isLinked
      const message = this.messages.find((sent) => sent.payload === payload)
      message?.arrivals.set(name, {
        afterMs: performance.now() - message.sentAtMs,
        via,
        isPassedOn,
      })
      this.onChange()
    })
  }

  async send(sender: string, text: string): Promise<void> {
    const { topic } = this.findPeer(sender)
    const message: Message = {
      payload: `${++this.#sentCount}. ${text}`,
      text,
      sender,
      sentAtMs: performance.now(),
      arrivals: new Map(),
      confirmation: 'waiting',
    }

    this.messages.unshift(message)
    this.messages.splice(MESSAGES_MAX)
    this.problem = undefined
    this.onChange()

    try {
      await topic.send(message.payload)
      message.confirmation = 'confirmed'
    } catch (error) {
      const isTimeout = (error as { code?: string }).code === 'timeout'
      message.confirmation = isTimeout ? 'timed-out' : 'failed'

      if (!isTimeout) {
        this.showProblem(`${sender} could not send`, error)
      }
    }

    this.onChange()
  }
}
