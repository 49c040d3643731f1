// The other peers of the onion sample: the hops, enough users to hide among, and Bob, who answers
// every message. onion-peers.ts starts this process, and collects the changes to its report.
//
// No client can see a whole route. We learn it as the demo does, with a wiretap at every hop.

import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
import { createClient } from '../../../client/node.ts'
import { LAYERS } from '../../../protocol/experimental/private/directory.ts'
import { USER_QUEUE_MAX } from '../../../protocol/experimental/private/limits.ts'
import { fetchList, PATIENT, startOnionNetwork } from '../../demo/onion-network.ts'
import { summarize, traceMessage, Wiretap } from '../../demo/onion-wiretap.ts'
import type { Delivery, OnionReport } from './onion-peers.ts'

/** A wiretap keeps a cell for as long as it can be on its way, and a little longer for our trace. */
const RECORDED_TICKS = LAYERS.length + USER_QUEUE_MAX + 2
/** A page looks for its message as soon as that arrives, so the report needs only the latest. */
const DELIVERIES_MAX = 10

const [network] = process.argv.slice(2) as [string]
const taps: Wiretap[] = []
let deliveries: readonly Delivery[] = []

process.on('disconnect', () => process.exit())
process.on('uncaughtException', (error) => {
  console.error('The peers of the onion sample have failed:', error)
  process.send?.({ failure: error.message }, () => process.exit(1))
})

function report(changes: Partial<OnionReport>): void {
  process.send?.(changes)
}

async function connect(name?: string) {
  const waypost = await createClient({ edge, network, ...PATIENT }).ready

  if (name !== undefined) {
    taps.push(Object.assign(new Wiretap(name, waypost), { arrivals: [] }))
    report({ hops: taps.map((tap) => tap.name).filter((name) => name !== 'Bob') })
  }

  return waypost
}

function forgetOldCells(): void {
  const oldestTick = Date.now() / tickMs - RECORDED_TICKS

  for (const tap of taps) {
    tap.arrivals = tap.arrivals?.filter(({ cell }) => cell.tick >= oldestTick)
  }
}

async function reportDelivery(message: unknown, from: string): Promise<void> {
  // Without a text to search for, the trace finds the sender's first message.
  const views = (await traceMessage(taps, typeof message === 'string' ? message : '', from)) ?? []

  // A very short text would also occur in ciphertext by chance, unlike the whole encoded message.
  const secret = views.at(-1)?.message ?? ''
  const peers = [{ id: from, name: 'You' }, ...taps]
  const addresses = [await routes.address(PATIENT)]
  const stations = views.map((view) => summarize(view, secret, peers, addresses))

  deliveries = [...deliveries, { from, text: String(message), stations }].slice(-DELIVERIES_MAX)
  report({ deliveries })
}

const [edge] = (await once(process, 'message')) as [string]
const { tickMs } = await fetchList({ edge, network })
report({ edge, tickMs })
setInterval(forgetOldCells, tickMs)

const [bob] = await Promise.all([
  connect('Bob'),
  startOnionNetwork({ edge, network, connect, onListed: (listed) => report({ listed }) }),
])

const routes = await openPrivateRoutes(bob, { hop: false, ...PATIENT }).ready
const tips = routes.channel('tips')

tips.on('message', async (message, { from }) => {
  tips
    .send(`Got it: ${message}`, { to: from })
    .catch((error: Error) => console.log(`Bob's answer was not confirmed: ${error.message}`))

  await reportDelivery(message, from.id)
})

// Bob's address changes if he replaces his delivery hop.
for (;;) {
  report({ bob: { id: bob.id, address: await routes.address(PATIENT) } })
  await sleep(tickMs)
}
