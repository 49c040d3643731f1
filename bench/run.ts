// `npm run bench` runs the benchmarks, and prints a table. --json prints one JSON array instead. --only selects
// benchmarks by the beginning of their names. --quick only checks that they run.

import { parseArgs } from 'node:util'
import { type Benchmark, FULL, QUICK, type Row } from './benchmark.ts'
import { broadcastIdle, broadcastLoad } from './broadcast.ts'
import { browserTimes } from './browser.ts'
import { compatRoutes } from './compat.ts'
import { compute } from './compute.ts'
import { dht } from './dht.ts'
import { documents } from './documents.ts'
import { handshake } from './handshake.ts'
import { joinLiveRoom, joinNewRoom } from './join.ts'
import { balance } from './load-balancing.ts'
import { mailboxes } from './mailbox.ts'
import { idleMemory } from './memory.ts'
import { besidePeerjs } from './peerjs.ts'
import { relayBatched, relayLowLoad, relaySaturation } from './relay.ts'
import { streams } from './stream.ts'
import { topicFanOut } from './topics.ts'

const BENCHMARKS: readonly Benchmark[] = [
  relayLowLoad,
  relaySaturation,
  relayBatched,
  broadcastIdle,
  broadcastLoad,
  topicFanOut,
  joinNewRoom,
  joinLiveRoom,
  idleMemory,
  ...mailboxes,
  ...dht,
  browserTimes,
  besidePeerjs,
  ...compatRoutes,
  ...streams,
  ...documents,
  ...compute,
  handshake,
  balance,
]

const { values: options } = parseArgs({
  options: { json: { type: 'boolean' }, quick: { type: 'boolean' }, only: { type: 'string' } },
})

const wanted = BENCHMARKS.filter(({ name }) => name.startsWith(options.only ?? ''))
if (wanted.length === 0) {
  process.stderr.write(
    `no benchmark "${options.only}"; there are ${BENCHMARKS.map(({ name }) => name).join(', ')}\n`,
  )
  process.exit(2)
}

const rows: Row[] = []
for (const benchmark of wanted) {
  const startedAtMs = performance.now()
  rows.push(...(await benchmark.run(options.quick ? QUICK : FULL)))
  process.stderr.write(`${benchmark.name}: ${((performance.now() - startedAtMs) / 1_000).toFixed(0)} s\n`)
}
process.stdout.write(options.json ? `${JSON.stringify(rows)}\n` : table(rows))
// Exit explicitly, because leftover sockets to the stopped servers could keep this process alive.
process.exit(0)

function table(rows: readonly Row[]): string {
  const head = ['benchmark', 'unit', 'ours', 'bare', 'ratio', 'goal', '']
  const lines = rows.map(({ name, unit, ours, bare, ratio, goal, met }) => [
    name,
    unit,
    ours.toPrecision(3),
    bare.toPrecision(3),
    ratio.toFixed(2),
    goal === null ? '' : `≤ ${goal}`,
    met === null ? '' : met ? 'met' : 'MISSED',
  ])
  const all = [head, ...lines]
  const widths = head.map((_, column) => Math.max(...all.map((line) => line[column]!.length)))
  return all
    .map(
      (line) =>
        `${line
          .map((cell, i) => cell.padEnd(widths[i]!))
          .join('  ')
          .trimEnd()}\n`,
    )
    .join('')
}
