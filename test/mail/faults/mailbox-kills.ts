// Sends messages to mailboxes while the edge is killed repeatedly. After each kill, the files on
// disk are compared with the edge's responses. `npm test -- --all` performs a few kills
// (mailbox.faults.test.ts), and `npm run test:long -- mail --kills 200` performs the given number.

import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { seeded } from '../../support/seeded-random.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import type { Ledger } from '../traffic/ledger.ts'
import { Traffic } from '../traffic/traffic.ts'
import { CROWDED, overNetwork, sleep } from '../traffic/transport.ts'
import { readMailboxFiles } from './mailbox-files.ts'

export interface MailboxKillOptions {
  readonly kills: number
  /** Number of times between two kills that all connections are cut in the middle of a frame. */
  readonly cutsPerKill: number
  readonly seed: number
  readonly print?: (line: string) => void
}

export interface KillReport {
  readonly faults: readonly string[]
  readonly counts: Readonly<Ledger['counts'] & Record<'kills' | 'cuts' | 'envelopesOnDisk', number>>
}

const SENDERS = 20
const OWNERS = 5
const PAUSE_MS = 80
/**
 * Upper limits for the time between two faults, and for the number of puts that are answered in
 * that time.
 */
const CALM_MS = 500
const CALM_ENVELOPES = 60
const CALM_ENVELOPES_MS_MAX = 5_000
/**
 * The fraction of kills that are preceded by a pause in sending. The pause leaves the mailboxes
 * almost empty, so sequence numbers get reused.
 */
const LULLS = 1 / 3
const LULL_MS = 600
/** Maximum time for the statistics of an idle network to settle. */
const STATS_MS_MAX = 20_000
/** One in every KILLS_AT_START kills happens while the edge is starting. */
const KILLS_AT_START = 8
/**
 * The most interesting fault falls between the storing of an envelope and the response. A few
 * faults can all miss that moment by chance, so a run continues for up to this many kills until one
 * has hit it.
 */
const EXTRA_KILLS_MAX = 30

export async function killAgainAndAgain({
  kills,
  cutsPerKill,
  seed,
  print,
}: MailboxKillOptions): Promise<KillReport> {
  const random = seeded(seed)
  const edge = await LocalEdge.start({ vars: CROWDED })
  const proxy = await FlakyProxy.before(edge.port)

  try {
    const way = overNetwork(cutsPerKill > 0 ? proxy.url : edge.url)
    const traffic = await Traffic.begin({
      transport: way,
      senders: SENDERS,
      owners: OWNERS,
      seed,
      pauseMs: PAUSE_MS,
    })

    const { ledger } = traffic
    let [envelopesOnDisk, cuts, kill] = [0, 0, 0]
    const look = () => {
      const { envelopes, faults } = readMailboxFiles(edge.objects)
      ledger.faults.push(...faults)
      ledger.compare(envelopes)
      envelopesOnDisk += envelopes.size

      return envelopes
    }

    while (kill < kills + (ledger.counts.answeredKnown === 0 ? EXTRA_KILLS_MAX : 0)) {
      kill++

      for (let cut = 0; cut < cutsPerKill; cut++, cuts++) {
        await calm(ledger, random)
        proxy.cutMidway()
      }

      await calm(ledger, random)

      if (random() < LULLS) {
        traffic.pause(true)
        await sleep(random() * LULL_MS)
      }

      ledger.run++
      await edge.kill()
      look()
      traffic.pause(false)

      if (random() < 1 / KILLS_AT_START) {
        edge.spawn()
        await sleep(random() * 200)
        ledger.run++
        await edge.kill()
      }

      await edge.up()

      if (kill % 20 === 0) {
        print?.(`${kill} kills: ${JSON.stringify(ledger.counts)}, ${ledger.faults.length} faults`)
      }
    }

    await traffic.rest()
    const metrics = await statsOf(edge.url)
    ledger.run++
    await edge.kill()

    checkFinalState(ledger, metrics, [...look().keys()])

    return {
      faults: ledger.faults,
      counts: { kills: kill, cuts, ...ledger.counts, envelopesOnDisk },
    }
  } finally {
    await proxy.close()
    await edge.stop()
  }
}

/** `left` has the ids of the envelopes that are still on disk. */
function checkFinalState(ledger: Ledger, metrics: Stats, left: readonly string[]): void {
  for (const fault of findFaults(metrics, ledger, left.length)) {
    ledger.fault(fault)
  }

  // A put whose connection broke may be stored late, after its envelope was resent and
  // acknowledged. The ledger tracks these cases.
  for (const id of left) {
    if (ledger.envelopes.get(id)?.taken !== true) {
      ledger.fault(`${id} is still on disk after everything was acknowledged`)
    }
  }
}

interface Stats {
  readonly mailboxes: number
  readonly total: Readonly<Record<'depth' | 'accepted' | 'acknowledged' | 'expired', number>>
}

/** Returns the statistics once they stop changing, which means that all mailboxes have reported. */
async function statsOf(url: string): Promise<Stats> {
  const untilMs = performance.now() + STATS_MS_MAX
  for (let before = ''; ; await sleep(3 * CROWDED.REPORT_EVERY_MS)) {
    const response = await fetch(`${url}/network/queue/stats`)
    const { mail: metrics } = (await response.json()) as { readonly mail: Stats }
    if (JSON.stringify(metrics.total) === before || performance.now() > untilMs) {
      return metrics
    }

    before = JSON.stringify(metrics.total)
  }
}

/**
 * Compares the statistics with the ledger. An envelope that is stored again after its deletion
 * counts twice.
 */
function findFaults(
  { mailboxes, total }: Stats,
  { envelopes, counts }: Ledger,
  left: number,
): readonly string[] {
  const wrong = [
    mailboxes !== OWNERS && `the statistics wrongly report ${mailboxes} mailboxes`,
    total.depth !== left &&
      `${total.depth} envelopes are counted as waiting, and ${left} are on disk`,
    total.accepted !== total.acknowledged + total.expired + left &&
      'the accepted count does not equal acknowledged + expired + waiting',
    total.accepted < envelopes.size &&
      `${total.accepted} envelopes are counted, but ${envelopes.size} were sent`,
    total.accepted > counts.attempts &&
      `${total.accepted} envelopes are counted for only ${counts.attempts} puts`,
  ]

  return wrong.filter((each) => each !== false)
}

/**
 * Waits for a random time. The wait usually depends on the number of responses, so that the edge is
 * killed under load even on a slow machine.
 */
async function calm({ counts }: Ledger, random: () => number): Promise<void> {
  const [byTime, untilMs] = [random() < 0.3, performance.now() + CALM_ENVELOPES_MS_MAX]
  const until = counts.answered + random() * CALM_ENVELOPES

  if (byTime) {
    await sleep(random() * CALM_MS)
  } else {
    while (counts.answered < until && performance.now() < untilMs) {
      await sleep(5)
    }
  }
}
