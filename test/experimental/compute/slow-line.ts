// Runs a chat and averaging over the same slow connection between two real Chromium instances.
// Ada's connection is limited to 2 Mbit/s and has a 500 ms buffer.

import type { ConnectionSettings } from '../../../client/features/connections/index.ts'
import { shapeAdasLine } from '../../features/connections/bandwidth/slow-line.ts'
import { edge, type Lab } from '../../nat/lab.ts'
import { allDirect, allMet, openComputeIn } from './pages.ts'

/** Maximum delay that averaging may add to the chat's p95 round-trip time. */
const ADDED_MS_MAX = 75

const CASES: Readonly<Record<string, Partial<ConnectionSettings>>> = {
  'no averages': {},
  default: {},
  'bulkYields: never': { bulkYields: 'never' },
}

/** Runs in Ada's page. Sends a chat message ten times a second, for 15 s. */
async function chat() {
  const times: Promise<number>[] = []
  for (let i = 0; i < 150; i++) {
    const beganMs = performance.now()
    const answered = computing.room
      .channel('chat')
      .request('hello', { to: computing.room.peers[0]! })
    times.push(answered.then(() => Math.round(performance.now() - beganMs)))
    await new Promise((resolve) => setTimeout(resolve, 100))
  }

  const sorted = (await Promise.all(times)).sort((a, b) => a - b)
  const { rounds } = computing
  const kbps =
    (8 * rounds.reduce((sum, { bytes }) => sum + bytes, 0)) /
    rounds.reduce((sum, { ms }) => sum + ms, 1)

  return { p50Ms: sorted[75]!, p95Ms: sorted[142]!, averagesKbps: Math.round(kbps) }
}

export async function chatBesideAverages(
  lab: Lab,
  print: (line: string) => void,
): Promise<string[]> {
  const pages = await Promise.all([lab.page('ada'), lab.page('bob')])
  await shapeAdasLine()

  const faults: string[] = []
  let aloneMs: number | undefined

  for (const [title, settings] of Object.entries(CASES)) {
    for (const page of pages) {
      await openComputeIn(page, { edge, room: title, worker: 'none' })
    }

    await allMet(pages)
    await allDirect(pages)

    for (const page of pages) {
      await page.evaluate(
        async ([settings, averages]) => {
          await sdk.configure(computing.waypost, settings)
          computing.room.channel('chat').on('message', (text) => text)

          const again = (): unknown =>
            computing.compute.average(new Float32Array(1e6)).then(again, () => {})

          if (averages) {
            again()
          }
        },
        [settings, aloneMs !== undefined] as const,
      )
    }

    const result = await pages[0].evaluate(chat)
    print(`${title}: ${JSON.stringify(result)}`)
    aloneMs ??= result.p95Ms

    const isDisturbed = result.p95Ms > aloneMs + ADDED_MS_MAX
    if (settings.bulkYields === undefined && isDisturbed) {
      faults.push('averaging delays the chat')
    }

    if (settings.bulkYields === 'never' && !isDisturbed) {
      faults.push(
        'the connection is not slow enough: averaging does not delay the chat even without yielding',
      )
    }

    for (const page of pages) {
      await page.evaluate(() => computing.waypost.close())
    }
  }

  return faults
}
