// `npm run onion-peers` keeps enough hops and users online that onion routes work on a local edge.
// One more peer answers every message on the channel 'tips', so one browser is enough to try them.
//
//   npm run onion-peers -- [<URL of the edge>]

import { stopSignal } from '../cli/stop-signal.ts'
import type { Waypost } from '../client/index.ts'
import { createClient } from '../client/node.ts'
import { openReadyRoutes, PATIENT, startOnionNetwork } from './demo/onion-network.ts'

const edge = (process.argv[2] ?? 'http://localhost:8787').replace(/\/$/, '')
const clients: Waypost[] = []

function connect() {
  const client = createClient({ edge, ...PATIENT })
  clients.push(client)
  return client.ready
}

async function start(): Promise<void> {
  console.log(`Starting peers on ${edge}, which takes one or two minutes …`)
  const onProgress = (statement: string) => console.log(`  ✓ ${statement}`)
  await startOnionNetwork({ edge, network: 'default', connect, onProgress })

  const routes = await openReadyRoutes(await connect())
  const tips = routes.channel<string>('tips')

  tips.on('message', (text, { from }) => {
    console.log(`${from.id} wrote ${JSON.stringify(text)}`)
    tips
      .send(`You wrote: ${text}`, { to: from })
      .catch((error: Error) => console.log(`The answer was not confirmed: ${error.message}`))
  })

  console.log(`\nOnion routes are ready. This address answers on the channel 'tips':`)
  console.log(`\n${await routes.address()}\n\nStop with Ctrl-C.`)
}

const stopped = stopSignal({ ignoresRepeats: true })

try {
  await Promise.race([start(), stopped])
  await stopped
} catch (error) {
  const { message, cause } = error as Error
  const isRefused = (cause as { code?: string } | undefined)?.code === 'ECONNREFUSED'
  console.error(
    isRefused
      ? `Nothing is listening at ${edge}. Run \`npm start\` first, or pass your edge's URL.`
      : `The peers cannot start: ${message}`,
  )
  process.exitCode = 1
}

await Promise.all(clients.map((client) => client.close()))
process.exit()
