// Compares uploading and downloading an attachment with a bare Worker that stores the same file in
// a Durable Object, unencrypted and with one request each way (see pages/attachment-waypost.ts).

import {
  BARE,
  type Benchmark,
  caveatsOf,
  inTurns,
  progress,
  type Row,
  samplesOf,
  WAYPOST,
  within,
} from './benchmark.ts'
import { openBrowser, removeNativeAlgorithms } from './browser.ts'
import { createFront } from './front.ts'
import { FIBRE } from './internet.ts'
import type { TransferTimes } from './pages/attachment-waypost.ts'
import { bundle, startWorkerd } from './server.ts'
import { openStage, pageOf } from './stage.ts'

const CONTESTANTS = [WAYPOST, BARE] as const
const FILE_BYTES = 30_000_000
/** This file loads the code and opens the connection, but is too small to widen any window. */
const TINY_FILE_BYTES = 1_000
const TRANSFERS_MS_MAX = 60_000
const GOALS = [{ max: 2.5, relativeTo: BARE }]

/** The default allowance would refuse the second file of the day. */
const SETTINGS = { ALLOWANCE_SCALE: '100' }

export const attachment: Benchmark = {
  name: 'attachment',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const { internet, urlOf } = await openStage(stack, 'attachment', [WAYPOST], FIBRE, SETTINGS)

    const script = await bundle({ entryPoints: ['bench/bare/file.ts'] })
    const bareWorker = { script, classes: { FILES: 'BareFile' }, settings: {} }
    const { port } = stack.use(await startWorkerd(bareWorker))
    const bareAddresses = await internet.expose(await createFront(stack, port))

    const urls = {
      [WAYPOST]: urlOf(WAYPOST, 'guest'),
      [BARE]: `https://${bareAddresses.guest}/${pageOf('attachment', WAYPOST)}/?bare`,
    }
    const newPage = await openBrowser(stack, await internet.launchOptions('guest'))

    async function measure(name: (typeof CONTESTANTS)[number]): Promise<TransferTimes> {
      await using page = await newPage()
      await page.addInitScript(removeNativeAlgorithms)
      await page.goto(urls[name])

      const transfer = (bytes: number) => {
        const times = page.evaluate((size) => timeTransfers(size), bytes)
        return within(TRANSFERS_MS_MAX, `the transfers of ${name}`, times)
      }

      await transfer(TINY_FILE_BYTES)
      return await transfer(FILE_BYTES)
    }

    progress.show('warming up')
    await inTurns(CONTESTANTS, 1, measure)
    const results = await inTurns(CONTESTANTS, rounds, measure)

    const toRow = (name: string, title: string, key: keyof TransferTimes): Row => ({
      name,
      title,
      unit: 's',
      samples: samplesOf(results, (times) => times[key] / 1_000),
      goals: GOALS,
      caveats: caveatsOf(internet.caveat),
    })

    return [
      toRow('attachment/up', 'Uploading a 30 MB attachment', 'upMs'),
      toRow('attachment/down', 'Downloading it', 'downMs'),
    ]
  },
}
