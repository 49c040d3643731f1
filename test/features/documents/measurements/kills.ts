// Kills tabs and the edge while two tabs on one device edit a document. Every edit that `saved`
// reported as stored must really be stored there.
//
// Syncing would repair a loss before it could be detected. So a new tab reports what it loaded from
// the device, and a new client reads from the edge while the tabs are disconnected.
//
// Starting a renderer process costs over a second of CPU time, so each tab runs its client in a
// worker and most kills terminate only the worker. Like a crashed page, a terminated worker runs no
// more code.

import { EventEmitter, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import type { BrowserContext, Page } from 'playwright-core'
import { openDocument } from '../../../../client/features/documents/index.ts'
import { cheapNodeIdsBundled } from '../../../support/clients/cheap-node-ids.ts'
import { connectByRelay } from '../../../support/clients/relay-client.ts'
import type { LongRun } from '../../../support/long-run.ts'
import { FlakyProxy } from '../../../support/network/flaky-proxy.ts'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { servePage } from '../../../support/pages/page-server.ts'
import { seeded } from '../../../support/seeded-random.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import type { Claim, Typing } from './kills-worker.ts'

const PASSWORD = 'correct horse'
/** The leading tab is the older one, which holds the identity's lock. */
const VICTIMS = ['leading tab', 'other tab', 'leading tab', 'other tab', 'edge'] as const
/** Switching to a new document regularly keeps each kill cheap. */
const KILLS_PER_DOCUMENT = 50
/** The fraction of tab kills that crash the whole renderer process. */
const CRASH_SHARE = 0.1
const TYPING_MS = 800
/** This timeout is longer than the five-second interval between two log entries. */
const CLAIM_TIMEOUT_MS = 7_000
/**
 * Number of parallel runs, each with its own edge and device. One run can use the CPU while another
 * waits.
 */
const LANES = 2

interface Stage {
  readonly edge: LocalEdge
  readonly line: FlakyProxy
  readonly browser: TestBrowser
  readonly device: BrowserContext
  readonly pageUrl: string
  readonly random: () => number
  readonly faults: string[]
}

class KilledDocument {
  readonly claimed = { device: new Set<string>(), edge: new Set<string>() }
  crashes = 0
  readonly #stage: Stage
  readonly #name = crypto.randomUUID()
  readonly #tabs: Page[] = []
  readonly #claims = new EventEmitter()

  constructor(stage: Stage) {
    this.#stage = stage
  }

  async openTab(page?: Page): Promise<void> {
    const tab = page ?? (await this.#stage.device.newPage())
    tab.on(
      'console',
      (message) => message.type() === 'info' && this.#record(JSON.parse(message.text())),
    )
    await tab.goto(this.#stage.pageUrl)
    await this.#startClient(tab)
  }

  async #startClient(tab: Page): Promise<void> {
    this.#tabs.push(tab)
    const expected = [...this.claimed.device]
    const loaded = await tab.evaluate<string[] | string>(`new Promise((resolve) => {
      worker = new Worker('kills-worker.js', { type: 'module' })
      worker.onmessage = ({ data }) => resolve(data)
      worker.postMessage(${JSON.stringify([this.#stage.line.url, this.#name, PASSWORD])})
    })`)

    if (typeof loaded === 'string') {
      throw new Error(`the document failed to open: ${loaded}`)
    }

    this.#compare('device', expected, loaded)
  }

  /**
   * Half of the kills happen right after a tab reports its edits as saved, because that is most
   * likely to expose a premature report.
   */
  async typeAndKill(victim: (typeof VICTIMS)[number]): Promise<void> {
    const { browser, edge, line, random } = this.#stage
    for (const tab of this.#tabs) {
      const pausesMs = Array.from({ length: 1 + random() * 8 }, () => random() * 60)
      const typing: Typing = { pausesMs, hides: random() < 0.7 }
      await tab.evaluate(`worker.postMessage(${JSON.stringify(typing)})`)
    }

    const signal = AbortSignal.timeout(CLAIM_TIMEOUT_MS)
    if (random() < 0.5) {
      await sleep(random() * TYPING_MS)
    } else {
      await once(this.#claims, victim === 'edge' ? 'edge' : 'device', { signal }).catch(() => {})
    }

    if (victim === 'edge') {
      const killed = edge.kill()
      line.goSilent()
      await killed
      await edge.up()
      await this.checkEdge()
      line.speak()
    } else {
      const [tab] = this.#tabs.splice(VICTIMS.indexOf(victim), 1) as [Page]
      if (random() < CRASH_SHARE) {
        this.crashes++
        await browser.killPage(tab)
        await tab.close()
        await this.openTab()
      } else {
        await tab.evaluate('worker.terminate()')
        await this.#startClient(tab)
      }
    }
  }

  async checkEdge(): Promise<void> {
    const expected = [...this.claimed.edge]
    await using waypost = await connectByRelay(this.#stage.edge.url)
    const notes = await openDocument(waypost.room(this.#name, { password: PASSWORD })).ready
    for (let waitedMs = 0; notes.state !== 'online' && waitedMs < 60_000; waitedMs += 20) {
      await sleep(20)
    }

    this.#compare('edge', expected, notes.doc.getArray<string>().toArray())
  }

  #record({ saved, edits }: Claim): void {
    const before = this.claimed[saved].size
    for (const edit of edits) {
      this.claimed[saved].add(edit)
    }

    if (this.claimed[saved].size > before) {
      this.#claims.emit(saved)
    }
  }

  #compare(place: Claim['saved'], expected: readonly string[], found: readonly string[]): void {
    const lost = expected.filter((edit) => !found.includes(edit)).length
    if (lost > 0) {
      this.#stage.faults.push(`the ${place} lacks ${lost} of ${expected.length} saved edits`)
    }
  }
}

export const kills: LongRun = {
  size: 1_000,
  async run(size, { seed, print }) {
    await using stack = new AsyncDisposableStack()
    const browser = stack.adopt(await TestBrowser.launch({ webrtcBlocked: true }), (each) =>
      each.close(),
    )
    const { url: pageUrl } = stack.use(
      await servePage('test/features/documents/measurements/kills-worker.ts', [
        cheapNodeIdsBundled,
      ]),
    )
    const faults: string[] = []
    const counts = {
      'leading tab': 0,
      'other tab': 0,
      edge: 0,
      'crashed processes': 0,
      'saved on the device': 0,
      'saved at the edge': 0,
    }

    let started = 0
    const runLane = async (random: () => number) => {
      // Frequent checkpoints make some kills happen during compaction.
      const vars = { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 8 }
      const edge = stack.adopt(await LocalEdge.start({ vars }), (each) => each.stop())
      const line = stack.adopt(await FlakyProxy.before(edge.port), (each) => each.close())

      while (started < size) {
        const first = await browser.emptyPage()
        const device = first.context()
        const document = new KilledDocument({
          edge,
          line,
          browser,
          device,
          pageUrl,
          random,
          faults,
        })

        await document.openTab(first)
        await document.openTab()

        for (let kill = 0; kill < KILLS_PER_DOCUMENT && started < size; kill++) {
          started++
          const victim = VICTIMS[Math.floor(random() * VICTIMS.length)] as (typeof VICTIMS)[number]
          await document.typeAndKill(victim)
          counts[victim]++
        }

        await device.close()
        await document.checkEdge()
        counts['crashed processes'] += document.crashes
        counts['saved on the device'] += document.claimed.device.size
        counts['saved at the edge'] += document.claimed.edge.size
        print(`${JSON.stringify(counts)}, ${faults.length} faults`)
      }
    }

    await Promise.all(Array.from({ length: LANES }, (_, lane) => runLane(seeded(seed + lane))))
    return { faults, counts }
  },
}
