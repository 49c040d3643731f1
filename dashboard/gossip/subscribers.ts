// Six subscribers of one topic, the links between them, and how each message reached them.
// Everything here is what their clients report.

import { sleep } from '../../protocol/core/base/promises.ts'
import type { Topology, TopologyLink, TopologyPeer } from '../monitoring/responses.ts'
import { openDevice } from '../playground/open-device.ts'
import type { Device } from './device/main.ts'

export const NAMES = ['Ada', 'Bob', 'Cleo', 'Dev', 'Emi', 'Finn']
/** In a topic this small, everyone links to everyone else. */
export const LINKS_EXPECTED = (NAMES.length * (NAMES.length - 1)) / 2

/** If the browser or the network blocks WebRTC, we start without direct links after this long. */
const LINKING_MS_MAX = 20_000
const POLL_MS = 100
/** Older messages are forgotten. */
const MESSAGES_MAX = 4

type Subscriber = ReturnType<Device['subscribe']> & { readonly name: string }

export interface Arrival {
  readonly afterMs: number
  /** A topic tells whether the edge or a peer delivered the first copy, but not which peer. */
  readonly via: 'relay' | 'direct'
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

export class Subscribers {
  /** Newest first. The first one is sent as soon as the peers are linked. */
  readonly messages: Message[] = []
  isEdgeCut = false
  problem: string | undefined
  readonly #onChange: () => void
  #device: Device | undefined
  #subscribers: readonly Subscriber[] = []
  #sentCount = 0

  constructor(onChange: () => void) {
    this.#onChange = onChange
  }

  /** The signal removes the peers, with all their connections. */
  async start(signal: AbortSignal): Promise<void> {
    try {
      const device = await openDevice<Device>('gossip-device.js', 'subscribers', signal)
      this.#device = device

      // Each visit has a topic of its own, whose name nobody can guess.
      const topicName = `gossip-${crypto.getRandomValues(new Uint32Array(4)).join('-')}`
      const edge = new URL('.', location.href).href
      this.#subscribers = NAMES.map((name) => ({ name, ...device.subscribe(edge, topicName) }))

      for (const subscriber of this.#subscribers) {
        this.#listenTo(subscriber)
      }

      await Promise.all(this.#subscribers.map(({ topic }) => topic.ready))

      const giveUpAtMs = performance.now() + LINKING_MS_MAX
      while (this.directLinkCount < LINKS_EXPECTED && performance.now() < giveUpAtMs) {
        await sleep(POLL_MS, signal)
      }

      void this.send('Ada', 'The hike starts at nine.')
    } catch (error) {
      if (!signal.aborted) {
        this.#showProblem('The peers could not subscribe', error)
      }
    }
  }

  #listenTo({ name, waypost, topic }: Subscriber): void {
    waypost.on('status', this.#onChange)

    topic.on('state', (state, error) => {
      if (state === 'closed' && error !== undefined) {
        this.#showProblem(`${name} was disconnected`, error)
      }

      this.#onChange()
    })

    topic.on('message', (payload, { via }) => {
      const message = this.messages.find((sent) => sent.payload === payload)
      message?.arrivals.set(name, { afterMs: performance.now() - message.sentAtMs, via })
      this.#onChange()
    })
  }

  async send(sender: string, text: string): Promise<void> {
    const { topic } = this.#subscribers[NAMES.indexOf(sender)] as Subscriber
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
    this.#onChange()

    try {
      await topic.send(message.payload)
      message.confirmation = 'confirmed'
    } catch (error) {
      const isTimeout = (error as { code?: string }).code === 'timeout'
      message.confirmation = isTimeout ? 'timed-out' : 'failed'

      if (!isTimeout) {
        this.#showProblem(`${sender} could not send`, error)
      }
    }

    this.#onChange()
  }

  /** Cuts all connections to the edge and sends a message without it, or restores them. */
  toggleEdge(sender: string): void {
    this.isEdgeCut = !this.isEdgeCut
    this.#device?.network.setReach({ edge: !this.isEdgeCut, peers: true })
    this.#onChange()

    if (this.isEdgeCut) {
      void this.send(sender, 'The server is gone. Can you hear me?')
    }
  }

  #showProblem(what: string, error: unknown): void {
    this.problem = `${what}: ${(error as Error).message}`
    this.#onChange()
  }

  // ---- the graph --------------------------------------------------------------------------------

  /** The number of peers that are connected to the edge. */
  get onlineCount(): number {
    return this.#subscribers.filter(({ topic }) => topic.state === 'online').length
  }

  get directLinkCount(): number {
    return this.#listLinks().filter(({ path }) => path === 'direct').length
  }

  /**
   * The peers that have the latest message are highlighted. Those that reach the edge are drawn as
   * the members of a room, which gives them an outline. We know no regions or times of joining.
   */
  get topology(): Topology {
    const [latest] = this.messages
    const peers = this.#subscribers.map(
      ({ name, topic }): TopologyPeer => ({
        id: name,
        name,
        isHighlighted: latest?.sender === name || latest?.arrivals.has(name) === true,
        rooms: topic.state === 'online' ? [0] : [],
        region: 'unknown',
        sinceMs: 0,
      }),
    )

    return {
      peers,
      rooms: [
        { id: 0, name: 'Connected to your edge', members: this.onlineCount, region: 'unknown' },
      ],
      links: this.#listLinks(),
      atMs: Date.now(),
      truncated: false,
    }
  }

  /** A link counts once both ends can use it, and as direct once both ends say so. */
  #listLinks(): TopologyLink[] {
    const linksByPeer = this.#subscribers.map(({ waypost }) => waypost.status().links)
    const findLink = (from: number, to: number) =>
      linksByPeer[from]?.find(({ peer, via }) => peer === this.#subscribers[to]?.waypost.id && via)

    const links: TopologyLink[] = []
    for (let a = 0; a < linksByPeer.length; a++) {
      for (let b = a + 1; b < linksByPeer.length; b++) {
        const [there, back] = [findLink(a, b), findLink(b, a)]
        if (there !== undefined && back !== undefined) {
          const path = there.via === 'direct' && back.via === 'direct' ? 'direct' : 'relay'
          links.push({ a, b, path, rttMs: there.roundTripMs ?? null })
        }
      }
    }

    return links
  }
}
