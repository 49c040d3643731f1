// The process in which Ada writes to Bob over an onion route, while the tour goes on. Hops drop the
// cells that miss their tick, so they cannot share the busy thread of the tour's other peers.
// onion.ts starts this process, and tour.ts checks its report.

import { setTimeout as sleep } from 'node:timers/promises'
import { openPrivateRoutes, type PrivateRoutes } from '../../client/experimental/private/index.ts'
import type { ReadyWaypost } from '../../client/index.ts'
import { createClient } from '../../client/node.ts'
import { DEFAULT_TICK_MS } from '../../protocol/experimental/private/limits.ts'
import type { OnionReport } from './onion.ts'
import { PATIENT, POLL_MS, startOnionNetwork } from './onion-network.ts'
import { summarize, traceMessage, Wiretap } from './onion-wiretap.ts'

const TEXT = 'Meet at nine.'
/**
 * A message needs at most four ticks. Routes resend a lost one only after twelve, and then turn
 * to the mailbox, so Ada writes again by herself.
 */
const REPEAT_MS = 4.5 * DEFAULT_TICK_MS

const [edge, network] = process.argv.slice(2) as [string, string]
const taps: Wiretap[] = []
const report: OnionReport = { passedStages: 0, peers: [], sends: 0 }

process.on('disconnect', () => process.exit())

function onProgress(): void {
  report.passedStages++
  process.send?.(report)
}

async function connect(name?: string) {
  const waypost = await createClient({ edge, network, webrtc: false }).ready

  if (name !== undefined) {
    taps.push(new Wiretap(name, waypost))
    report.peers.push({ id: waypost.id, name })
  }

  return waypost
}

/** Opens a user's routes, and waits until they can carry messages. */
async function openReadyRoutes(waypost: ReadyWaypost): Promise<PrivateRoutes> {
  const routes = await openPrivateRoutes(waypost, { hop: false, ...PATIENT }).ready
  const deadline = AbortSignal.timeout(PATIENT.timeoutMs)

  while (!routes.status().isReady) {
    if (deadline.aborted) {
      throw routes.error ?? new Error('the hops are listed, but offer no working route')
    }

    await sleep(POLL_MS)
  }

  return routes
}

const [ada, bob] = await Promise.all([connect('Ada'), connect('Bob')])
await startOnionNetwork({ edge, network, connect, onListed: onProgress })

const [adaRoutes, bobRoutes] = await Promise.all([openReadyRoutes(ada), openReadyRoutes(bob)])
const addresses = await Promise.all([adaRoutes.address(PATIENT), bobRoutes.address(PATIENT)])

for (const tap of taps) {
  tap.arrivals = []
}

const arrived = new Promise<true>((resolve) => {
  bobRoutes.channel('tips').on('message', (text, { from, via }) => {
    if (text === TEXT && from.id === ada.id && via === 'relay') {
      resolve(true)
    }
  })
})

do {
  report.sends++

  // Bob's address changes if he replaces his delivery hop.
  adaRoutes
    .channel('tips')
    .send(TEXT, { to: await bobRoutes.address(PATIENT) })
    .catch((error: Error) => console.log(`  Ada's message was not confirmed: ${error.message}`))
} while (!(await Promise.race([arrived, sleep(REPEAT_MS)])))

const views = (await traceMessage(taps, TEXT, ada.id)) ?? []
report.stations = views.map((view) => summarize(view, TEXT, report.peers, addresses))
onProgress()

for (const tap of taps) {
  tap.arrivals = undefined
}
