// Compares our gossip without an edge to @libp2p/gossipsub, using the same graph, latencies and
// messages. Both run in virtual time, so the machine's load does not affect the results. Byte
// counts exclude the transport.
//
//   node bench/gossipsub.ts [nodes] [seed]

import { type GossipSub, gossipsub } from '@libp2p/gossipsub'
import { identify } from '@libp2p/identify'
import { memory } from '@libp2p/memory'
import { plaintext } from '@libp2p/plaintext'
import { yamux } from '@libp2p/yamux'
import { createLibp2p, type Libp2p } from 'libp2p'
import { encodeFrames } from '../../protocol/features/topics/frames.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/features/topics/gossip/limits.ts'
import { Gossip } from '../../protocol/features/topics/gossip/machine.ts'
import { type GossipInput, RELAY } from '../../protocol/features/topics/gossip/types.ts'
import { messageTimeMs } from '../../protocol/features/topics/message.ts'
import { TimeWheel, WheelAlarm } from '../../test/features/topics/simulation/time-wheel.ts'
import { toyCertificate, toyMessage, toyPeer } from '../../test/features/topics/toy-messages.ts'
import { oneWayMs, type Position, randomPosition } from '../../test/sim/latency.ts'
import { Random } from '../../test/sim/random.ts'
import { flushPromises } from '../../test/sim/simulator.ts'
import { quantile, sleep } from '../benchmark.ts'

const MESSAGES = 60
const PUBLISHERS = 2
const BODY_BYTES = 100
const TOPIC = 'news'

/** A graph made of three random cycles, so that each node has about six neighbours. */
class Graph {
  readonly neighbours: Set<number>[]
  readonly #positions: Position[]

  constructor(size: number, random: Random) {
    this.#positions = Array.from({ length: size }, () => randomPosition(random))
    this.neighbours = this.#positions.map(() => new Set())

    for (let cycle = 0; cycle < 3; cycle++) {
      const order = this.#positions
        .map((_, node) => [random.unit(), node] as const)
        .sort(([a], [b]) => a - b)
      for (const [at, [, a]] of order.entries()) {
        const [, b] = order[(at + 1) % size] as (typeof order)[0]
        this.neighbours[a]?.add(b)
        this.neighbours[b]?.add(a)
      }
    }
  }

  delayMs(a: number, b: number): number {
    return oneWayMs(this.#positions[a] as Position, this.#positions[b] as Position)
  }
}

interface Outcome {
  readonly latencies: number[]
  bytes: number
}

function ours(graph: Graph, random: Random): Outcome & { readonly certificateBytes: number } {
  const wheel = new TimeWheel()
  const outcome = { latencies: [] as number[], bytes: 0, certificateBytes: 0 }
  const nodes = graph.neighbours.map((_, node) => {
    const machine = new Gossip({ settings: GOSSIP_DEFAULTS, random: () => random.unit() })
    return { machine, alarm: new WheelAlarm(wheel, () => dispatch(node, { kind: 'wake' })) }
  })

  function dispatch(node: number, input: GossipInput): void {
    const { machine, alarm } = nodes[node] as (typeof nodes)[0]
    for (const effect of machine.receive(input, wheel.nowMs)) {
      if (effect.kind === 'checkCertificate' || effect.kind === 'checkMessage') {
        dispatch(node, { kind: 'checked', check: effect, verdict: 'valid' })
      }

      if (effect.kind === 'deliver') {
        outcome.latencies.push(wheel.nowMs - messageTimeMs(effect.message.id, wheel.nowMs))
      }

      if (effect.kind !== 'send') {
        continue
      }

      const { to, frames } = effect
      outcome[frames[0]?.kind === 'certificate' ? 'certificateBytes' : 'bytes'] +=
        encodeFrames(frames).length
      wheel.after(graph.delayMs(node, Number(to)), () =>
        dispatch(Number(to), { kind: 'frames', from: `${node}`, frames }),
      )
    }

    alarm.set(machine.wakeAtMs)
  }

  for (const [node, others] of graph.neighbours.entries()) {
    dispatch(node, {
      kind: 'frames',
      from: RELAY,
      frames: [
        { kind: 'welcome', nowMs: wheel.nowMs, node: '', edgeKey: new Uint8Array(), pass: '' },
      ],
    })

    dispatch(node, { kind: 'relayLost' })

    for (const other of others) {
      dispatch(node, { kind: 'linked', neighbour: `${other}`, peer: toyPeer(other) })
    }
  }

  wheel.run(1_000)
  outcome.bytes = 0

  const certificates = Array.from({ length: PUBLISHERS }, (_, node) =>
    toyCertificate(node, wheel.nowMs),
  )

  for (let i = 0; i < MESSAGES; i++) {
    const certificate = certificates[i % PUBLISHERS] as (typeof certificates)[0]
    dispatch(i % PUBLISHERS, {
      kind: 'publish',
      certificate,
      message: toyMessage(certificate, wheel.nowMs, { bodyBytes: BODY_BYTES }),
    })

    wheel.run(1_000)
  }

  return outcome
}

/** The gossipsub internals that we hook into to run it in virtual time. */
interface Internals {
  readonly streamsOutbound: Map<
    string,
    { pushPrefixed(data: { readonly byteLength: number }): void }
  >
  handleReceivedRpc(...args: unknown[]): Promise<void>
  heartbeat(): Promise<void>
}

async function startNodes(graph: Graph) {
  const nodes: Libp2p<{ identify: unknown; pubsub: GossipSub }>[] = []
  for (const node of graph.neighbours.keys()) {
    // With this `Dlo`, the mesh covers the whole graph. We call the heartbeat ourselves in virtual
    // time.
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
    for (const b of graph.neighbours[a] ?? []) {
      if (a < b) {
        await node.dial(nodes[b]?.getMultiaddrs() ?? [])
      }
    }
  }

  for (const [a, { services }] of nodes.entries()) {
    while (services.pubsub.getSubscribers(TOPIC).length < (graph.neighbours[a]?.size ?? 0)) {
      await sleep(50)
    }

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

      while (unhandled > 0) {
        await flushPromises()
      }

      wheel.run(1)
    }

    for (const { services } of nodes) {
      await (services.pubsub as unknown as Internals).heartbeat()
    }
  }

  await Promise.all(nodes.map((node) => node.stop()))
  return outcome
}

const [size = 100, seed = 1] = process.argv.slice(2).map(Number)
const random = new Random(seed)
const graph = new Graph(size, random)
const [our, their] = [ours(graph, random), await theirs(graph)]
const summaryOf = ({ latencies, bytes }: Outcome, certificateBytes = 0) =>
  JSON.stringify({
    deliveries: latencies.length,
    p50: quantile(latencies, 0.5),
    p95: quantile(latencies, 0.95),
    p99: quantile(latencies, 0.99),
    bytesPerDelivery: Math.round(bytes / latencies.length),
    certificateBytesPerNode: Math.round(certificateBytes / PUBLISHERS / size),
    totalBytes: bytes + certificateBytes,
  })
process.stdout.write(
  `ours: ${summaryOf(our, our.certificateBytes)}\ngossipsub: ${summaryOf(their)}\n`,
)
