// Our gossip without an edge, beside @libp2p/gossipsub: the same graph, the same lines, the same messages.
// Both run in virtual time, so the load of the machine changes no figure. Bytes are those of the protocols, without transport.

import { type GossipSub, gossipsub } from '@libp2p/gossipsub'
import { identify } from '@libp2p/identify'
import { memory } from '@libp2p/memory'
import { plaintext } from '@libp2p/plaintext'
import { yamux } from '@libp2p/yamux'
import { createLibp2p, type Libp2p } from 'libp2p'
import { quantile, sleep } from '../../bench/benchmark.ts'
import { encodeFrames } from '../../protocol/topics/frames.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import { Gossip } from '../../protocol/topics/gossip/machine.ts'
import { type GossipInput, RELAY } from '../../protocol/topics/gossip/types.ts'
import { timeOf } from '../../protocol/topics/message.ts'
import { oneWayMs, type Place, placed } from '../sim/latency.ts'
import { Random } from '../sim/random.ts'
import { promisesKept } from '../sim/simulator.ts'
import type { LongRunOptions, LongRunResult } from '../support/long-run.ts'
import { TimeWheel, WheelAlarm } from './simulation/time-wheel.ts'
import { toyMessage, toyPeer, toyPublisherKey } from './toy-messages.ts'

const MESSAGES = 60
const PUBLISHERS = 2
const BODY_BYTES = 100
const TOPIC = 'news'

/** Three random cycles, so that a node has six neighbours. */
class Graph {
  readonly neighbours: Set<number>[]
  readonly #places: Place[]

  constructor(size: number, random: Random) {
    this.#places = Array.from({ length: size }, () => placed(random))
    this.neighbours = this.#places.map(() => new Set())
    for (let cycle = 0; cycle < 3; cycle++) {
      const order = this.#places.map((_, node) => [random.unit(), node] as const).sort(([a], [b]) => a - b)
      for (const [at, [, a]] of order.entries()) {
        const [, b] = order[(at + 1) % size] as (typeof order)[0]
        this.neighbours[a]?.add(b)
        this.neighbours[b]?.add(a)
      }
    }
  }

  delayMs(a: number, b: number): number {
    return oneWayMs(this.#places[a] as Place, this.#places[b] as Place)
  }
}

interface Outcome {
  readonly latencies: number[]
  bytes: number
}

function ours(graph: Graph, random: Random): Outcome & { readonly keyBytes: number } {
  const wheel = new TimeWheel()
  const outcome = { latencies: [] as number[], bytes: 0, keyBytes: 0 }
  const nodes = graph.neighbours.map((_, node) => {
    const machine = new Gossip({ settings: GOSSIP_DEFAULTS, random: () => random.unit() })
    return { machine, alarm: new WheelAlarm(wheel, () => give(node, { kind: 'wake' })) }
  })
  function give(node: number, input: GossipInput): void {
    const { machine, alarm } = nodes[node] as (typeof nodes)[0]
    for (const effect of machine.receive(input, wheel.nowMs)) {
      if (effect.kind === 'check') give(node, { kind: 'checked', check: effect, verdict: 'valid' })
      if (effect.kind === 'deliver')
        outcome.latencies.push(wheel.nowMs - timeOf(effect.message.id, wheel.nowMs))
      if (effect.kind !== 'send') continue
      const { to, frames } = effect
      outcome[frames[0]?.kind === 'publisherKey' ? 'keyBytes' : 'bytes'] += encodeFrames(frames).length
      wheel.after(graph.delayMs(node, Number(to)), () =>
        give(Number(to), { kind: 'frames', from: `${node}`, frames }),
      )
    }
    alarm.set(machine.wakeAtMs)
  }
  for (const [node, others] of graph.neighbours.entries()) {
    give(node, {
      kind: 'frames',
      from: RELAY,
      frames: [{ kind: 'welcome', nowMs: wheel.nowMs, node: '', edgeKey: new Uint8Array(), pass: '' }],
    })
    give(node, { kind: 'relayLost' })
    for (const other of others) give(node, { kind: 'linked', neighbour: `${other}`, peer: toyPeer(other) })
  }
  wheel.run(1_000)
  outcome.bytes = 0
  const publisherKeys = Array.from({ length: PUBLISHERS }, (_, node) => toyPublisherKey(node, wheel.nowMs))
  for (let i = 0; i < MESSAGES; i++) {
    const publisherKey = publisherKeys[i % PUBLISHERS] as (typeof publisherKeys)[0]
    give(i % PUBLISHERS, {
      kind: 'publish',
      publisherKey,
      message: toyMessage(publisherKey, wheel.nowMs, { bodyBytes: BODY_BYTES }),
    })
    wheel.run(1_000)
  }
  return outcome
}

/** The parts of gossipsub that virtual time needs. */
interface Internals {
  readonly streamsOutbound: Map<string, { pushPrefixed(data: { readonly byteLength: number }): void }>
  handleReceivedRpc(...args: unknown[]): Promise<void>
  heartbeat(): Promise<void>
}

async function startNodes(graph: Graph) {
  const nodes: Libp2p<{ identify: unknown; pubsub: GossipSub }>[] = []
  for (const node of graph.neighbours.keys()) {
    // `Dlo` makes its mesh the whole graph. Virtual time calls its heartbeat.
    const pubsub = gossipsub({ Dlo: 6, heartbeatInterval: 3_600_000 })
    nodes.push(
      await createLibp2p({
        addresses: { listen: [`/memory/topics-${node}`] },
        transports: [memory()],
        connectionEncrypters: [plaintext()],
        streamMuxers: [yamux({ enableKeepAlive: false })],
        connectionMonitor: { enabled: false },
        connectionManager: { inboundConnectionThreshold: 1_000 },
        services: { identify: identify(), pubsub },
      }),
    )
  }
  for (const [a, node] of nodes.entries()) {
    node.services.pubsub.subscribe(TOPIC)
    for (const b of graph.neighbours[a] ?? []) if (a < b) await node.dial(nodes[b]?.getMultiaddrs() ?? [])
  }
  for (const [a, { services }] of nodes.entries()) {
    while (services.pubsub.getSubscribers(TOPIC).length < (graph.neighbours[a]?.size ?? 0)) await sleep(50)
    await (services.pubsub as unknown as Internals).heartbeat()
  }
  await sleep(2_000)
  return nodes
}

async function theirs(graph: Graph): Promise<Outcome> {
  const nodes = await startNodes(graph)
  const wheel = new TimeWheel()
  const outcome: Outcome = { latencies: [], bytes: 0 }
  const numbers = new Map(nodes.map(({ peerId }, node) => [peerId.toString(), node]))
  let unhandled = 0
  for (const [a, { services }] of nodes.entries()) {
    const internals = services.pubsub as unknown as Internals
    const handle = internals.handleReceivedRpc.bind(internals)
    internals.handleReceivedRpc = (...args) => handle(...args).finally(() => unhandled--)
    for (const [id, stream] of internals.streamsOutbound) {
      const push = stream.pushPrefixed.bind(stream)
      stream.pushPrefixed = (data) => {
        outcome.bytes += data.byteLength
        wheel.after(graph.delayMs(a, numbers.get(id) as number), () => {
          unhandled++
          push(data)
        })
      }
    }
    services.pubsub.addEventListener('message', ({ detail }) => {
      outcome.latencies.push(wheel.nowMs - Buffer.from(detail.data).readDoubleBE())
    })
  }
  for (let i = 0; i < MESSAGES; i++) {
    const body = Buffer.alloc(BODY_BYTES)
    body.writeDoubleBE(wheel.nowMs)
    await nodes[i % PUBLISHERS]?.services.pubsub.publish(TOPIC, body)
    for (let ms = 0; ms < 1_000; ms++) {
      wheel.runDue()
      while (unhandled > 0) await promisesKept()
      wheel.run(1)
    }
    for (const { services } of nodes) await (services.pubsub as unknown as Internals).heartbeat()
  }
  await Promise.all(nodes.map((node) => node.stop()))
  return outcome
}

export async function besideGossipsub(size: number, { seed }: LongRunOptions): Promise<LongRunResult> {
  const random = new Random(seed)
  const graph = new Graph(size, random)
  const [our, their] = [ours(graph, random), await theirs(graph)]
  const figures = ({ latencies, bytes }: Outcome) => ({
    deliveries: latencies.length,
    p50: quantile(latencies, 0.5),
    p95: quantile(latencies, 0.95),
    p99: quantile(latencies, 0.99),
    bytesPerDelivery: Math.round(bytes / latencies.length),
  })
  const [a, b] = [figures(our), figures(their)]
  const goals = {
    'as many deliveries': a.deliveries >= b.deliveries,
    'p50 within 15 %': a.p50 <= 1.15 * b.p50,
    'fewer bytes, with the keys': our.bytes + our.keyBytes < their.bytes,
  }
  const keyBytesPerNode = Math.round(our.keyBytes / PUBLISHERS / size)
  return {
    faults: Object.entries(goals).flatMap(([goal, isMet]) => (isMet ? [] : [`missed the goal: ${goal}`])),
    counts: {
      ours: JSON.stringify(a),
      gossipsub: JSON.stringify(b),
      keyBytesPerNode,
      totalBytes: `${our.bytes + our.keyBytes} against ${their.bytes}`,
    },
  }
}
