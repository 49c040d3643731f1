// `npm run demo` starts an edge and 24 real peers, opens the dashboard, and narrates a tour, there
// and in the terminal, in which each step checks its own result. The network keeps running
// afterwards, until Ctrl-C. The steps are in demo/tour.ts, and the peers in demo/network.ts.

import { spawn } from 'node:child_process'
import { inspect, parseArgs } from 'node:util'
import { choosePort, parsePort } from '../cli/ports.ts'
import { stopSignal } from '../cli/stop-signal.ts'
import { buildEdge } from './build-edge.ts'
import { Narrator } from './demo/narrator.ts'
import { Network } from './demo/network.ts'
import { TOUR } from './demo/tour.ts'
import { startTourServer } from './demo/tour-server.ts'

const USAGE = 'usage: npm run demo -- [--port <number>] [--no-open] [--no-pauses]'

/** The demo leaves 8787 to `npm start`. */
const FIRST_PORT = 8790

function fail(problem: string): never {
  console.error(problem)
  process.exit(1)
}

function readOptions() {
  const flag = { type: 'boolean', default: true } as const
  try {
    return parseArgs({
      options: { port: { type: 'string' }, open: flag, pauses: flag },
      allowNegative: true,
    }).values
  } catch (error) {
    return fail(`${(error as Error).message}\n${USAGE}`)
  }
}

async function findPort(requested: string | undefined, reserved?: number): Promise<number> {
  try {
    return await choosePort('--port', parsePort(requested), { from: FIRST_PORT, reserved })
  } catch (error) {
    return fail(`${(error as Error).message}\n${USAGE}`)
  }
}

function openInBrowser(url: string): void {
  const openers: Partial<Record<NodeJS.Platform, string>> = { darwin: 'open', win32: 'explorer' }

  // The browser gets its own process group, so that Ctrl-C does not close it.
  spawn(openers[process.platform] ?? 'xdg-open', [url], { stdio: 'ignore', detached: true })
    .on('error', () =>
      console.log('No browser could be started here, so open the dashboard yourself.'),
    )
    .unref()
}

// Node warns that each post-quantum algorithm of its WebCrypto is experimental, which would
// interrupt the narration.
process.removeAllListeners('warning')
process.on('warning', (warning) => warning.name === 'ExperimentalWarning' || console.warn(warning))

const options = readOptions()
const port = await findPort(options.port)
const network = new Network(await findPort(undefined, port))
const narrator = new Narrator(TOUR, options.pauses)

let isStopping = false
async function stop(code: number): Promise<void> {
  if (isStopping) {
    return
  }

  isStopping = true
  narrator.close()
  console.log('\nStopping the peers and the edge …')
  await network.close()
  process.exit(code)
}

void stopSignal({ ignoresRepeats: true }).then(() => stop(0))

try {
  console.log('Building and starting the edge …')
  await buildEdge()
  await network.startEdge()

  const { url: dashboard } = await startTourServer({
    port,
    edgePort: network.port,
    state: () => ({ steps: narrator.steps, peers: network.names }),
  })

  console.log(`\n  dashboard    ${dashboard}\n  admin token  ${network.adminToken}\n`)
  console.log(
    'The edge runs in Miniflare. The peers run in Node, each with its own keys and sockets.',
  )

  if (options.open) {
    openInBrowser(dashboard)
  }

  for (const step of TOUR) {
    await narrator.tell(() => step.run(network, narrator))
  }

  console.log(`\nAll ${TOUR.length} steps passed in ${narrator.seconds} s.`)
  console.log('docs/original-designs.md shows where to find each system of the original designs.')
  console.log(`The peers keep running at ${dashboard}. Stop with Ctrl-C.`)
  network.keepTalking()
} catch (error) {
  // Stopping closes the peers, which makes the current step fail.
  if (!isStopping) {
    console.error(`\nThe demo failed: ${inspect(error)}`)
  }

  await stop(1)
}
