// Measures a DAG's time to finality and its appends a second. Every validator is a real client in
// this process, and its round trip to the edge takes 60 ms.

import { openAgreement } from '../client/agreement.ts'
import { type Dag, openDag } from '../client/features/dag/index.ts'
import type { Waypost } from '../client/index.ts'
import { connect } from '../test/support/clients/connect.ts'
import { TEST_SECRET } from '../test/support/clients/passes.ts'
import { type Benchmark, inTurns, type Row, samplesOf, WAYPOST } from './benchmark.ts'
import { Network } from './network.ts'
import { startWorkerd, unlimitedEdge } from './server.ts'
import { Visitor } from './visitors.ts'

const ROUND_TRIP_MS = 60
/**
 * Between two members, the vertex takes one round trip to the edge, and so does the proposal. Then
 * come the approvals and the offer, the prepare votes and the lock, and the commit votes and the
 * certificate.
 */
const PROTOCOL_ROUND_TRIPS = 5
const BOUND = `${PROTOCOL_ROUND_TRIPS} round trips`
const PATIENT = { timeoutMs: 120_000 }

/** Every validator verifies every append, so a larger group gets a smaller burst. */
const GROUPS = [
  { size: 4, burst: 400 },
  { size: 20, burst: 100 },
]

async function openGroup(stack: AsyncDisposableStack, size: number): Promise<Dag[]> {
  // The default deploy has no agreements, so we build the sources, and restore the default limits.
  const settings = { FEATURES: 'agreement', AGREEMENT_ROOMS: 'hall', PASS_SECRET: TEST_SECRET }
  const edge = stack.use(await startWorkerd({ ...(await unlimitedEdge()), settings }))

  const network = stack.use(new Network({ roundTripMs: ROUND_TRIP_MS }))
  const port = await network.route(edge.port)
  const visitors = Array.from({ length: size }, () => new Visitor())
  const open = () => connect(`http://127.0.0.1:${port}`, { relayOnly: true })
  const clients = await Promise.all(visitors.map((visitor) => visitor.does(open)))
  stack.defer(async () => void (await Promise.all(clients.map((client) => client.close()))))

  const members = clients.map(({ id }) => id)
  const apply = (_: unknown, data: Map<string, number>) =>
    void data.set('count', (data.get('count') ?? 0) + 1)
  const openLog = (client: Waypost) =>
    openDag(openAgreement(client.room('hall'), { members }), 'log', { apply }).ready

  return Promise.all(visitors.map((visitor, index) => visitor.does(() => openLog(clients[index]!))))
}

/** Appends from all members in turn, and resolves to the time until all of that is final. */
async function timeAppends(dags: readonly Dag[], count: number): Promise<number> {
  const countOf = (dag: Dag) => Number(dag.data.get('count') ?? 0)
  const total = countOf(dags[0]!) + count
  const applied = dags.map(
    (dag) =>
      new Promise<void>((resolve) => {
        const stop = dag.on('checkpoint', () => countOf(dag) === total && resolve(stop()))
      }),
  )

  const beganAtMs = performance.now()
  const appends = Array.from({ length: count }, (_, index) =>
    dags[index % dags.length]!.append(index, PATIENT),
  )
  await Promise.all([...appends, ...applied])

  return performance.now() - beganAtMs
}

export const dags: Benchmark[] = GROUPS.map(({ size, burst }) => ({
  name: `dag/${size}`,
  async run({ rounds }): Promise<Row[]> {
    await using stack = new AsyncDisposableStack()
    const group = await openGroup(stack, size)

    // This opens the links between all validators.
    await timeAppends(group, size)

    const single = await inTurns([WAYPOST], rounds, () => timeAppends(group, 1))
    const bursts = await inTurns([WAYPOST], rounds, () => timeAppends(group, burst))

    return [
      {
        name: `dag/${size}/finality`,
        title: `${size} validators: one append is final for all`,
        unit: 'ms',
        samples: { ...single, [BOUND]: Array(rounds).fill(PROTOCOL_ROUND_TRIPS * ROUND_TRIP_MS) },
        goals: [],
      },
      {
        name: `dag/${size}/rate`,
        title: `${size} validators: appends a second, in a burst of ${burst} (higher is better)`,
        unit: '',
        samples: samplesOf(bursts, (ms) => (1_000 * burst) / ms),
        goals: [],
      },
    ]
  },
}))
