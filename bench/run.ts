// `npm run bench` runs the benchmarks, and prints each row as soon as it is measured. README.md
// explains the options.

import { parseArgs } from 'node:util'
import { attachment } from './attachments.ts'
import { type Benchmark, FULL, progress, QUICK, type Row } from './benchmark.ts'
import { broadcastIdle, broadcastLoad } from './broadcast.ts'
import { laptop, localNetwork, script, slowPhone } from './chat.ts'
import { compatRoutes } from './compat.ts'
import { compute } from './compute.ts'
import { dags } from './dag.ts'
import { dhtEdge, dhtVisit } from './dht.ts'
import { reopening, typing } from './documents.ts'
import { distantChat, distantFile, lossyFile, nearbyFile } from './file.ts'
import { joinNewRoom, joinNewVisitor } from './join.ts'
import { loggedIn } from './logged-in.ts'
import { mail } from './mail.ts'
import { idleMemory } from './memory.ts'
import { mailInBrowsers } from './messenger.ts'
import { newcomer } from './newcomer.ts'
import { busyCores, publish } from './publish.ts'
import { relayLowLoad, relaySaturation } from './relay.ts'
import { formatRow, isMet } from './report.ts'
import { scaling } from './scaling.ts'
import { serveMemory } from './serve-memory.ts'
import { coldStart, firstJoin } from './startup.ts'
import { streamDirect, streamRelay } from './stream.ts'
import { topicSubscribers } from './subscribers.ts'
import { topicFanOut } from './topics.ts'
import { bursts, urgentMessage } from './traffic.ts'
import { training } from './training.ts'
import { slowUplink } from './uplink.ts'

/** The scenarios that users meet. They run by default. */
const HEADLINE: readonly Benchmark[] = [
  laptop,
  slowPhone,
  localNetwork,
  script,
  reopening,
  nearbyFile,
  slowUplink,
  newcomer,
  coldStart,
  firstJoin,
]

const ALL: readonly Benchmark[] = [
  ...HEADLINE,
  loggedIn,
  typing,
  distantFile,
  lossyFile,
  distantChat,
  urgentMessage,
  ...bursts,
  attachment,
  dhtVisit,
  dhtEdge,
  streamRelay,
  streamDirect,
  topicSubscribers,
  mail,
  mailInBrowsers,
  joinNewRoom,
  joinNewVisitor,
  ...scaling,
  ...dags,
  training,
  ...compute,
  relayLowLoad,
  relaySaturation,
  broadcastIdle,
  broadcastLoad,
  topicFanOut,
  idleMemory,
  serveMemory,
  ...compatRoutes,
]

/** `--publish` refuses to start if other programs keep more cores than this busy. */
const BUSY_CORES_MAX = 0.3

const { values: options } = parseArgs({
  options: {
    all: { type: 'boolean' },
    only: { type: 'string' },
    quick: { type: 'boolean' },
    json: { type: 'boolean' },
    publish: { type: 'boolean' },
  },
})

function fail(message: string): never {
  process.stderr.write(`${message}\n`)
  process.exit(2)
}

/**
 * Selects benchmarks by a comma-separated list of names. A name such as `scaling` also selects
 * everything below it.
 */
function select(list: string): readonly Benchmark[] {
  const groups = list.split(',').map((wanted) => {
    const found = ALL.filter(({ name }) => `${name}/`.startsWith(`${wanted}/`))
    if (found.length > 0) {
      return found
    }

    return fail(
      `There is no benchmark "${wanted}". Choose from ${ALL.map(({ name }) => name).join(', ')}.`,
    )
  })

  return [...new Set(groups.flat())]
}

const benchmarks =
  options.only === undefined ? (options.all ? ALL : HEADLINE) : select(options.only)
if (options.publish && options.quick) {
  fail('The results of --quick are too imprecise to publish.')
}
if (options.publish && (await busyCores()) > BUSY_CORES_MAX) {
  fail(
    'Other programs are using the CPU, which would distort the results. Stop them before you use --publish.',
  )
}

// Each server adds a listener that stops it when this process exits, and a comparison can exceed
// Node's default limit of ten.
process.setMaxListeners(30)

// A terminal shows the progress on a single line, which each step overwrites.
const { isTTY } = process.stderr
const CLEAR_LINE = isTTY ? '\r\u001b[K' : ''
const elapsed = () => new Date(performance.now()).toISOString().slice(11, 19)
const rows: Row[] = []
const failed: string[] = []

for (const [index, { name, run }] of benchmarks.entries()) {
  progress.show = (step) =>
    process.stderr.write(
      `${CLEAR_LINE}${elapsed()} [${index + 1}/${benchmarks.length}] ${name}: ${step}${isTTY ? '' : '\n'}`,
    )
  progress.show('starting')

  try {
    const measured = await run(options.quick ? QUICK : FULL)
    process.stderr.write(CLEAR_LINE)

    for (const row of measured) {
      process.stdout.write(`${options.json ? JSON.stringify(row) : formatRow(row)}\n`)
    }

    rows.push(...measured)

    if (options.publish) {
      await publish(measured)
    }
  } catch (error) {
    failed.push(name)
    process.stderr.write(CLEAR_LINE)
    console.error(`${name} failed:`, error)
  }
}

const goals = rows.flatMap((row) => row.goals.map((goal) => isMet(row, goal)))
process.stderr.write(
  `Finished in ${elapsed()}. Goals met: ${goals.filter(Boolean).length} of ${goals.length}.\n`,
)
if (options.quick) {
  process.stderr.write('This was a quick check, so do not rely on its numbers.\n')
}
if (failed.length > 0) {
  process.stderr.write(`These benchmarks failed: ${failed.join(', ')}.\n`)
}
// Exit explicitly, because leftover sockets to the stopped servers could keep this process alive.
process.exit(failed.length > 0 ? 1 : 0)
