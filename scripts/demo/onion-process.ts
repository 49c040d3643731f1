// The process in which Ada writes to Bob over an onion route, while the tour goes on. Hops drop the
// cells that miss their tick, so they cannot share the busy thread of the tour's other peers.
// onion.ts starts this process, and tour.ts checks its report.

import { setTimeout as sleep } from 'node:timers/promises'
import { createClient } from '../../client/node.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { tryDecodeAddress } from '../../protocol/experimental/private/address.ts'
import type { OnionReport, Station } from './onion.ts'
import { openReadyRoutes, PATIENT, startOnionNetwork } from './onion-network.ts'
import { traceMessage, type View, Wiretap } from './onion-wiretap.ts'

const TEXT = 'Meet at nine.'
/**
 * A message needs at most four ticks. Routes resend a lost one only after a minute, and then turn
 * to the mailbox, so Ada writes again by herself.
 */
const REPEAT_MS = 22_000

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

/** Searches all that a peer could read for the text, and for any trace of the other named peers. */
function summarize({ tap, arrival, readable }: View): Station {
  const mentions = (id: string | undefined) =>
    id !== undefined && readable.includes(Buffer.from(parsePeerId(id)))

  // A delivery hop knows which of its users owns a mailbox.
  const isKnown = ({ id }: Wiretap) => mentions(id) || mentions(mailboxes.get(id))

  return {
    name: tap.name,
    knows: taps.filter((other) => other !== tap && isKnown(other)).map(({ name }) => name),
    canRead: readable.includes(TEXT),
    cellBytes: arrival.frame.length,
  }
}

const [ada, bob] = await Promise.all([connect('Ada'), connect('Bob')])
await startOnionNetwork({ edge, network, connect, onProgress })

const [adaRoutes, bobRoutes] = await Promise.all([openReadyRoutes(ada), openReadyRoutes(bob)])
const addresses = await Promise.all([adaRoutes.address(PATIENT), bobRoutes.address(PATIENT)])
const mailboxes = new Map(
  addresses
    .map((address) => tryDecodeAddress(Buffer.from(address, 'base64url')))
    .map((address) => [address?.id, address?.mailbox]),
)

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

report.stations = (await traceMessage(taps, TEXT, ada.id))?.map(summarize) ?? []
onProgress()

for (const tap of taps) {
  tap.arrivals = undefined
}
