// Saturates an uplink of 2 Mbit/s over each kind of carrier. Fails if a critical message does not
// overtake the load, or if the load changes its path or is sent twice. It needs the machine to
// itself.

import { startAgent } from '../features/node/agent.ts'
import { edge, type Lab, natlab, within } from './lab.ts'
import { overtake } from './overtaking.ts'
import { enter } from './pairs.ts'

const CARRIERS = ['webrtc', 'tcp', 'relay'] as const
type Carrier = (typeof CARRIERS)[number]

export const PRIORITY_NATS = CARRIERS.flatMap((carrier) => [
  `${carrier}-a=port-restricted`,
  `${carrier}-b=public`,
])

const LOAD = { count: 300, messageBytes: 10_000 }
/** Of the 200 messages that have not arrived when the critical one is sent. */
const OVERTAKEN_MIN = 150
const SENT_BYTES_MAX = 1.5 * LOAD.count * LOAD.messageBytes
const DIRECT_WITHIN_MS = 30_000

async function sendBetweenPages(lab: Lab) {
  const [sender, receiver] = await Promise.all([lab.page('webrtc-a'), lab.page('webrtc-b')])
  const to = await enter(receiver, 'webrtc')
  await enter(sender, 'webrtc')

  const isDirect = () => here.waypost.status().links[0]?.via === 'direct'
  await sender.waitForFunction(isDirect, undefined, { timeout: DIRECT_WITHIN_MS, polling: 50 })

  const room = await sender.evaluateHandle(() => here.room)
  return room.evaluate(overtake, { ...LOAD, to })
}

async function sendBetweenNodes(carrier: Carrier) {
  using sender = startAgent(within(`${carrier}-a`))
  using receiver = startAgent(within(`${carrier}-b`))

  const relayOnly = carrier === 'relay'
  const to = await receiver('connect', edge, { relayOnly })
  await receiver('join', carrier)
  await sender('connect', edge, { relayOnly })
  await sender('join', carrier)

  const transport = await sender('transport', relayOnly ? 0 : DIRECT_WITHIN_MS)
  if (!transport.startsWith(carrier)) {
    throw new Error(`the peers connected by ${transport} instead of ${carrier}`)
  }

  return await sender('overtake', carrier, { ...LOAD, to })
}

export async function priorities(lab: Lab, print: (line: string) => void): Promise<string[]> {
  const faults: string[] = []

  async function check(carrier: Carrier): Promise<void> {
    const sending = carrier === 'webrtc' ? sendBetweenPages(lab) : sendBetweenNodes(carrier)
    const { waitMs, overtakenCount, paths } = await sending

    const counter = '/sys/class/net/wan/statistics/tx_bytes'
    const sentBytes = Number(await natlab('exec', `${carrier}-a-gw`, 'cat', counter))
    const summary =
      `${carrier}: overtook ${overtakenCount} messages in ${Math.round(waitMs)} ms, ` +
      `and sent ${(sentBytes / 1e6).toFixed(2)} MB (${paths.join(' and ')})`
    print(summary)

    if (overtakenCount < OVERTAKEN_MIN || paths.length > 1 || sentBytes > SENT_BYTES_MAX) {
      faults.push(summary)
    }
  }

  for (const carrier of CARRIERS) {
    await natlab('netem', `${carrier}-a`, 'delay=20', 'rate=50000', 'uprate=2000')
  }

  await Promise.all(CARRIERS.map(check))
  return faults
}
