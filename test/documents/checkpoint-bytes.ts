// Members confirm a checkpoint by recomputing it, so a log must produce the same bytes in every
// browser and with every supported version of Yjs.

import { runInThisContext } from 'node:vm'
import { TestBrowser } from '../support/browser.ts'
import { firefoxPage } from '../support/firefox.ts'
import type { LongRun } from '../support/long-run.ts'
import { pageScript, type ScriptedPage } from '../support/page-script.ts'
import { randomHistory } from './random-history.ts'

/** The Yjs packages to compare, keyed by the name of their global variable. */
const VERSIONS = { current: 'yjs', oldest: 'yjs-oldest' }
const NODE: ScriptedPage = { evaluate: async (script) => runInThisContext(script) }

export const checkpointBytes: LongRun = {
  size: 200,
  async run(size, { seed }) {
    await using stack = new AsyncDisposableStack()
    const browser = stack.adopt(await TestBrowser.launch({ asPublished: true }), (each) =>
      each.close(),
    )
    const engines: Record<string, ScriptedPage> = {
      Node: NODE,
      Chromium: await browser.page(),
      Firefox: stack.adopt(await firefoxPage(browser.url), (page) => page.close()),
    }
    for (const [version, yjs] of Object.entries(VERSIONS)) {
      const script = await pageScript(
        version,
        `export * from './test/documents/checkpoint-bytes-page.ts'`,
        {
          yjs,
        },
      )
      for (const engine of Object.values(engines)) await engine.evaluate(`${script};0`)
    }
    const faults: string[] = []
    const counts = { histories: size, entries: 0, checkpoints: 0 }
    for (let history = seed; history < seed + size; history++) {
      const log = randomHistory(history).map((entry) => Buffer.from(entry).toString('base64'))
      counts.entries += log.length
      let expected: unknown
      for (const [name, engine] of Object.entries(engines)) {
        for (const version of Object.keys(VERSIONS)) {
          const hash = await engine.evaluate(`${version}.checkpointHash(${JSON.stringify(log)})`)
          counts.checkpoints++
          expected ??= hash
          if (hash !== expected)
            faults.push(`seed ${history}: ${name} with the ${version} Yjs produces different bytes`)
        }
      }
    }
    return { faults, counts }
  },
}
