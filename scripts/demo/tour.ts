// The steps of the demo, in order. Each one uses the public API as an application would, and checks
// its own result.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { type BalancerRequestOptions, openBalancer, openDht } from '../../client/dht/index.ts'
import { openAgreement } from '../../client/features/agreement/index.ts'
import { openCompute } from '../../client/features/compute/index.ts'
import {
  type FinalVertex,
  type NetworkState,
  openNetworkState,
  type TopologyChange,
  verifyVertex,
} from '../../client/features/dag/index.ts'
import type { WaypostError } from '../../client/index.ts'
import type { Tier } from '../../dashboard/tour/state.ts'
import { CELL_BYTES } from '../../protocol/experimental/private/frames.ts'
import type { Narrator } from './narrator.ts'
import {
  CORRESPONDENTS,
  type DemoPeer,
  directLinksOf,
  hubsOf,
  type Network,
  neighboursOf,
  PATIENT,
  reportOf,
  TIERS,
} from './network.ts'
import { ONION_NETWORK, ONION_STAGES, type OnionProcess } from './onion.ts'

interface Step {
  readonly title: string
  readonly story: string
  readonly network?: string
  run(network: Network, narrator: Narrator): Promise<void>
}

const sum = (numbers: readonly number[]) => numbers.reduce((total, each) => total + each, 0)
const isInMesh = (peer: DemoPeer) => neighboursOf(peer) >= 2 && directLinksOf(peer).length >= 2

/**
 * Waits until the edge, and with it the dashboard, knows about every peer and about their links.
 */
async function untilReported(network: Network, narrator: Narrator): Promise<void> {
  const { length } = network.peers
  await narrator.until(
    `GET /network/health reports the mesh of ${length} peers`,
    length,
    async () => {
      type Health = { meshes: { members: number }; links: { direct: number } }
      const { meshes, links } = await network.request<Health>('/network/health')
      return Math.min(meshes.members, links.direct)
    },
  )
}

/** Starts each peer once the previous one has its links, so that the handshakes do not pile up. */
async function startTiers(network: Network, narrator: Narrator): Promise<void> {
  for (const [tier, { count }] of Object.entries(TIERS) as [Tier, { count: number }][]) {
    await narrator.until(`${count} ${tier}s are online`, count, async () => {
      const { length } = network.all(tier)
      const { peers } = network
      if (peers.length < 3 || isInMesh(peers.at(-1) as DemoPeer)) {
        await network.start(tier, `${tier}-${length + 1}`)
      }

      return network.all(tier).length
    })
  }
}

const mesh: Step = {
  title: 'The mesh forms',
  story:
    'Peers of three tiers subscribe to one topic. The 4 servers accept TCP and WebRTC. The 4 desktops use only WebRTC, as ' +
    'browsers do. The 16 phones are light peers, which keep few links and forward nothing. They meet at the edge, and ' +
    'secure each link with ML-KEM and ML-DSA. Watch the graph grow.',
  async run(network, narrator) {
    await network.withListeners(() => startTiers(network, narrator))
    await narrator.untilAll(
      'every peer has direct links to at least two neighbours',
      network.peers,
      isInMesh,
    )

    const ends = network.peers.flatMap(directLinksOf)
    const [tcp, all] = [ends.filter(({ transport }) => transport === 'tcp'), ends].map(
      ({ length }) => Math.ceil(length / 2),
    ) as [number, number]
    narrator.check(
      all > 0,
      `there are ${all} direct links so far: ${tcp} by TCP and ${all - tcp} by WebRTC`,
    )
    await untilReported(network, narrator)
  },
}

const gossip: Step = {
  title: 'A message spreads',
  story:
    'A phone publishes a signed message. A relay object at the edge delivers it to the subscribers, and neighbours in ' +
    'the mesh gossip about it to fill any gaps.',
  async run(network, narrator) {
    const sender = network.first('phone')
    narrator.highlight([sender])

    const others = network.peers.filter((peer) => peer !== sender)
    const text = 'The doors open at eight.'
    await sender.news.send(text, PATIENT)
    await narrator.untilAll(`all ${others.length} other peers received "${text}"`, others, (peer) =>
      peer.received.has(text),
    )
  },
}

const content: Step = {
  title: 'Content is found in the DHT',
  story:
    'A server stores 600 kB under its BLAKE3 hash, and announces that it has models. A desktop that knows nothing about ' +
    'that server searches for the capability, resolves a signed name, and downloads the blocks from their provider.',
  async run(network, narrator) {
    const [owner, reader] = [network.first('server'), network.first('desktop')]
    narrator.highlight([owner, reader])

    const [ownerDht, dht] = await Promise.all([
      openDht(owner.waypost, { mesh: true }).ready,
      openDht(reader.waypost, { mesh: true }).ready,
    ])
    const bytes = randomBytes(600_000)
    await owner.waypost.room('library', PATIENT).ready
    await ownerDht.publish(
      'latest',
      await ownerDht.put(bytes, { hash: 'blake3', ...PATIENT }),
      PATIENT,
    )

    await ownerDht.announce({ capabilities: ['models'], rooms: ['library'] }, PATIENT)

    const [found] = await dht.peers({ capability: 'models', ...PATIENT })
    narrator.check(found?.peer === owner.waypost.id, `the search for "models" found ${owner.name}`)

    const cid = String((await dht.resolve(owner.waypost.id, 'latest', PATIENT)).value)
    const copy = await dht.get(cid, PATIENT)
    narrator.check(
      bytes.equals(copy),
      `${reader.name} downloaded and verified ${cid.slice(0, 20)}…`,
    )
  },
}

const mail: Step = {
  title: 'Mail reaches a peer that was offline',
  story:
    'A phone shuts down, and a desktop writes to it anyway. The message is encrypted to a post-quantum prekey, and ' +
    'waits in a mailbox at the edge until the phone starts again.',
  async run(network, narrator) {
    const [sender, phone] = network.peers.filter(({ name }) => CORRESPONDENTS.includes(name)) as [
      DemoPeer,
      DemoPeer,
    ]
    narrator.highlight([sender, phone])

    const hasMailbox = (peer: DemoPeer) => reportOf(peer).mail?.state === 'open'
    await narrator.untilAll('both peers have a mailbox', [sender, phone], hasMailbox)
    await network.stop(phone)

    const text = 'Call me when you are back.'
    const outgoing = sender.waypost.channel('mail')
    const read = new Set<string>()
    outgoing.on('receipt', ({ id, state }) => void (state === 'handled' && read.add(id)))

    const { id, via } = await outgoing.send(text, { to: phone.waypost.id, ...PATIENT })
    narrator.check(
      via === 'mailbox',
      `${phone.name} is offline, so the message went to its mailbox`,
    )

    const inbox: unknown[] = []
    const { waypost } = await network.start('phone', phone.name)
    waypost.channel('mail').on('message', (message) => void inbox.push(message))
    await narrator.until(
      `${phone.name} is back, and received "${text}"`,
      1,
      () => +inbox.includes(text),
    )

    await narrator.until(`${sender.name} got the receipt "handled"`, 1, () => +read.has(id))
  },
}

function recordFinalVertices(state: NetworkState): FinalVertex<TopologyChange>[] {
  const vertices: FinalVertex<TopologyChange>[] = []
  state.on('final', (vertex) => vertices.push(vertex))

  return vertices
}

const dag: Step = {
  title: 'The DAG finalises topology changes',
  story:
    'The servers record their topology as signed vertices of a DAG: node joined, link established, node left. They ' +
    'exchange vertices without waiting, and one vote on the tips makes a whole batch final.',
  async run(network, narrator) {
    const servers = network.all('server')
    narrator.highlight(servers)

    const members = servers.map(({ waypost }) => waypost.id)
    const agreements = await Promise.all(
      servers.map(
        async ({ waypost }) =>
          openAgreement(await waypost.room('servers', PATIENT).ready, { members, ...PATIENT })
            .ready,
      ),
    )

    const states = agreements.map((each) => openNetworkState(each, PATIENT))
    const finals = new Map(states.map((state) => [state, recordFinalVertices(state)]))
    const finalsOf = (state: NetworkState) => finals.get(state) ?? []
    await Promise.all(states.map(({ ready }) => ready))

    const linksIn = ({ data }: NetworkState) =>
      sum([...data.values()].map(({ links }) => Object.keys(links).length))
    await narrator.untilAll(
      'all 4 servers hold the final state: 4 nodes, each with links to the other 3',
      states,
      (state) => state.data.size === 4 && linksIn(state) === 12,
    )

    const [leaver, witness] = states as [NetworkState, NetworkState]
    const others = states.slice(1)
    await leaver.leave(PATIENT)
    await narrator.untilAll(
      `${servers[0]?.name} left the DAG, and the other 3 removed it and its links`,
      others,
      (state) => state.data.size === 3 && linksIn(state) === 6,
    )

    const orderOf = (state: NetworkState) => finalsOf(state).map(({ id }) => id)
    await narrator.untilAll(
      'they put all vertices in the same order',
      others,
      (state) => orderOf(state).join() === orderOf(witness).join(),
    )

    const { proof = new Uint8Array() } =
      finalsOf(witness).findLast(
        ({ value, isAccepted }) => isAccepted && value.type === 'node-left',
      ) ?? {}
    const { isAccepted } = await verifyVertex(proof, agreements[0]?.id ?? '', 'waypost/network')
    narrator.check(
      isAccepted,
      `the proof of the departure (${proof.length} bytes) verifies offline`,
    )
  },
}

/** The weights of the linear function that the peers learn. */
const TRUE_WEIGHTS = [3, -1, 4, 1, -5, 9, -2, 6]
const TRAINING_ROUNDS_MIN = 10

/**
 * Runs stochastic gradient descent on samples in which only the two features from `first` on are
 * not zero.
 */
function train(start: Float32Array, first: number): Float32Array {
  let weights = start
  const predict = (model: ArrayLike<number>, sample: number[]) =>
    sum(sample.map((x, at) => x * (model[at] ?? 0)))

  for (let step = 0; step < 50; step++) {
    const sample = TRUE_WEIGHTS.map((_, at) =>
      at === first || at === first + 1 ? Math.random() * 2 - 1 : 0,
    )
    const error = predict(weights, sample) - predict(TRUE_WEIGHTS, sample)
    weights = weights.map((weight, at) => weight - 0.5 * error * (sample[at] ?? 0))
  }

  return weights
}

const lossOf = (weights: Float32Array) =>
  sum(TRUE_WEIGHTS.map((each, at) => (each - (weights[at] ?? 0)) ** 2))

const training: Step = {
  title: 'A model trains',
  story:
    'Four servers and four desktops fit a linear model with eight weights. Each has data about only two of them, so ' +
    'none can learn the model alone. After each round of training, they average their weights with an all-reduce.',
  async run(network, narrator) {
    const trainers = [...network.all('server'), ...network.all('desktop')]
    narrator.highlight(trainers)

    const computes = await Promise.all(
      trainers.map(
        async ({ waypost }) =>
          openCompute(await waypost.room('training', PATIENT).ready, PATIENT).ready,
      ),
    )
    await narrator.untilAll(
      'the 8 trainers found each other',
      computes,
      ({ peers }) => peers.length === 7,
    )

    let models: Float32Array[] = trainers.map(() => new Float32Array(TRUE_WEIGHTS.length))
    const worstLoss = () => Math.max(...models.map(lossOf))
    const firstLoss = worstLoss()
    let rounds = 0
    await narrator.until(
      'the loss fell by more than 99% on every trainer',
      TRAINING_ROUNDS_MIN,
      async () => {
        const trained = models.map((model, at) => train(model, (2 * at) % TRUE_WEIGHTS.length))
        models = await Promise.all(
          computes.map((compute, at) => compute.average(trained[at] ?? [], PATIENT)),
        )

        return Math.min(++rounds, worstLoss() < firstLoss / 100 ? rounds : TRAINING_ROUNDS_MIN - 1)
      },
    )

    const losses = `from ${firstLoss} to ${worstLoss().toFixed(2)}`
    narrator.check(worstLoss() < firstLoss, `in ${rounds} rounds, it went ${losses}`)
  },
}

const ban: Step = {
  title: 'An abuser is banned',
  story:
    'A stranger joins a chat room and sends spam. A server that moderates the room counts the messages, and reports the ' +
    'sender to POST /network/blacklist. The ban appears on the Administration page of the dashboard.',
  async run(network, narrator) {
    const lobby = await network.first('server').waypost.room('lobby', PATIENT).ready
    const senders: string[] = []
    lobby.channel('chat').on('message', (_, { from }) => void senders.push(from.id))

    const abuser = await network.connect({ name: 'stranger' })
    narrator.highlight([network.first('server'), { name: 'stranger' }])

    const room = await abuser.room('lobby', PATIENT).ready
    const states: string[] = []
    room.on('state', (state) => states.push(state))

    await Promise.all(
      Array.from({ length: 50 }, () => room.channel('chat').send('Buy now!', PATIENT)),
    )
    await narrator.until(
      'the moderator received 50 messages from one stranger',
      50,
      () => senders.length,
    )

    const listing = {
      network: 'default',
      id: senders[0],
      reason: 'admin',
      note: 'Sent spam in the lobby.',
    }

    await network.request('/network/blacklist', listing)
    await narrator.until('the edge removed the abuser from the room', 2, () =>
      sum([+states.includes('closed'), +(lobby.peers.length === 0)]),
    )

    const refusal = await abuser.room('lobby', PATIENT).ready.then(
      () => undefined,
      (error: WaypostError) => error,
    )
    narrator.check(refusal?.code === 'not-allowed', `it cannot join again: "${refusal?.message}"`)
    await abuser.close()
  },
}

const clusters: Step = {
  title: 'The peers choose their hubs',
  story:
    'Meanwhile, the peers have measured their round trips and grouped themselves by latency. On one machine, that gives ' +
    'one cluster. Its oldest members that forward messages become its hubs, and more are promoted when those are busy.',
  async run(network, narrator) {
    const { peers } = network
    const hubs = () => hubsOf(network.first('server'))
    await narrator.untilAll(
      'every peer is in the cluster, and all agree on its hubs',
      peers,
      (peer) => hubs().length > 0 && hubsOf(peer).join() === hubs().join(),
    )

    const chosen = peers.filter(({ waypost }) => hubs().includes(waypost.id))
    narrator.highlight(chosen)

    const names = chosen.map(({ name }) => name).join(' and ')
    narrator.check(
      chosen.every(({ tier }) => tier !== 'phone'),
      `the hubs are ${names}`,
    )
  },
}

/**
 * A topic does not promise delivery during an outage, only to report a loss. So the phone repeats
 * its message until everyone has it.
 */
const REPEAT_MS = 10_000

const outage: Step = {
  title: 'The edge dies, and the peers carry on',
  story:
    'The process of the edge is killed, so the dashboard loses its connection too. A phone publishes again, and this ' +
    'time only the mesh can deliver the message. Then the edge restarts, and the peers reconnect by themselves.',
  async run(network, narrator) {
    const { peers } = network
    await narrator.untilAll(
      'every peer has direct links to at least two neighbours',
      peers,
      isInMesh,
    )

    await network.killEdge()
    await narrator.untilAll(
      'every peer noticed the outage',
      peers,
      ({ news }) => news.state === 'offline',
    )

    const sender = network.first('phone')
    narrator.highlight([sender])

    const others = peers.filter((peer) => peer !== sender)
    const text = 'We are still here.'
    let sends = 0
    const publish = () => {
      sends++
      // Only the relay confirms a message, so this call times out unless the edge returns soon. We
      // check the receivers instead.
      sender.news.send(text).catch(() => {})
    }

    publish()
    const repeating = setInterval(publish, REPEAT_MS)
    const hasText = ({ received }: DemoPeer) => received.get(text) === 'direct'
    await narrator
      .untilAll(
        `all ${others.length} other peers received "${text}" from a neighbour`,
        others,
        hasText,
      )
      .finally(() => clearInterval(repeating))

    if (sends > 1) {
      narrator.check(true, `${sender.name} published it ${sends} times until then`)
    }

    await network.startEdge()
    await narrator.untilAll(
      'the edge is back, and every peer reconnected',
      peers,
      ({ news }) => news.state === 'online',
    )

    await sender.news.send('The edge is back.', PATIENT)
    await untilReported(network, narrator)
  },
}

const balancing: Step = {
  title: 'Requests are balanced',
  story:
    'Three desktops announce that they can render. A phone sends its requests to them in turn. ' +
    'When one of them stops answering, its request fails over to another.',
  async run(network, narrator) {
    const [phone, renderers] = [network.first('phone'), network.all('desktop').slice(1)]
    narrator.highlight([phone, ...renderers])

    const rooms = await Promise.all(
      renderers.map(({ waypost }) => waypost.room('renderers', PATIENT).ready),
    )
    const broken = new Set<string>()
    let unanswered = 0

    for (const [index, { name, waypost }] of renderers.entries()) {
      rooms[index]?.channel('render').on('message', async (_, { signal }) => {
        if (broken.has(name)) {
          unanswered++
          await once(signal, 'abort')
        }

        return name
      })

      await (await openDht(waypost).ready).announce({ capabilities: ['render'] }, PATIENT)
    }

    const room = await phone.waypost.room('renderers', PATIENT).ready
    const balancer = await openBalancer(room, 'render', { strategy: 'round-robin', ...PATIENT })
      .ready
    const render = (options: BalancerRequestOptions) =>
      Promise.all(renderers.map(() => balancer.request('a scene', { ...PATIENT, ...options })))
    const names = await render({})
    narrator.check(new Set(names).size === 3, `3 requests went to ${names.join(', ')}`)

    broken.add(String(names[0]))
    const answers = await render({ idempotent: true, attemptTimeoutMs: 5_000 })
    narrator.check(
      unanswered > 0 && !answers.includes(names[0]),
      `${names[0]} stopped answering, and the next 3 were answered by ${answers.join(', ')}`,
    )
    await Promise.all([room, ...rooms].map((each) => each.close()))
  },
}

const onion: Step = {
  title: 'A message takes an onion route',
  story:
    'Meanwhile, in a second network, Ada writes to Bob through three hops, hidden in the cover ' +
    'traffic of other users. The edge cannot follow it. The demo can, because it holds the ' +
    'keys of every hop, and it tests what each hop can decrypt.',
  network: ONION_NETWORK,
  async run(network, narrator) {
    const { readReport } = network.onionProcess as OnionProcess
    await narrator.until(
      "Ada's message has reached Bob",
      ONION_STAGES,
      () => readReport().passedStages,
    )

    const { peers, sends, stations = [] } = readReport()
    network.names.push(...peers)

    if (sends > 1) {
      narrator.check(true, `she sent it ${sends} times until then`)
    }

    const route = ['Ada', ...stations.map(({ name }) => name)]
    const hops = stations.slice(0, -1)
    narrator.check(hops.length === 3 && route.at(-1) === 'Bob', `it went ${route.join(' → ')}`)
    narrator.showRoute(route)

    for (const [index, { name, knows, canRead }] of hops.entries()) {
      const neighbours = [route[index], route[index + 2]]
      narrator.check(
        !canRead && knows.toSorted().join() === neighbours.toSorted().join(),
        `${name} learned only of ${neighbours.join(' and ')}, and could not read it`,
      )
    }

    narrator.check(
      stations.every(({ cellBytes }) => cellBytes === CELL_BYTES),
      `on every link it had ${CELL_BYTES} bytes, the size of cover traffic`,
    )
  },
}

export const TOUR: readonly Step[] = [
  mesh,
  gossip,
  content,
  mail,
  dag,
  training,
  ban,
  clusters,
  outage,
  balancing,
  onion,
]
