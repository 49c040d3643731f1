// Measures a file transfer that shares a slow link with a game or a call, between real Chromium
// browsers. The kernel's token bucket filter limits Ada's link to 2 Mbit/s each way with a 500 ms
// buffer, like a poor home router.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import type { ConnectionSettings } from '../../../../client/features/connections/index.ts'
import { edge, type Lab, missing, natlab, tryInNamespace } from '../../../nat/lab.ts'
import {
  enter,
  measureCall,
  measureGame,
  movedBytes,
  sendEndlessFile,
  showsVideo,
  startCall,
  startGame,
} from './slow-line-page.ts'

const LINE_KBPS = 2_000
const SHAPE = ['root', 'tbf', 'rate', `${LINE_KBPS}kbit`, 'burst', '3000', 'latency', '500ms']
/**
 * Time allowed for the call's bitrate to settle. The transfer starts with the measurement, so its
 * ramp-up is measured too.
 */
const SETTLE_MS = 6_000
const MEASURE_MS = 12_000
/**
 * Maximum delay that a file transfer may add to the p95 round-trip time. `FILE_PART_MIN` is its
 * minimum share of the link.
 */
const ADDED_MS_MAX = 75
const FILE_PART_MIN = { game: 0.6, call: 0.25 }

type Name = 'ada' | 'bob' | 'eve'

interface Case {
  readonly title: string
  readonly file?: readonly [from: Name, to: Name]
  readonly settings?: Partial<ConnectionSettings>
}

const UPLOAD: Case = { title: 'Ada sends to Bob', file: ['ada', 'bob'] }

/** In every case, Ada is in a game or a call with Eve. */
const CASES: readonly Case[] = [
  { title: 'no file' },
  UPLOAD,
  { title: 'Ada sends to Eve', file: ['ada', 'eve'] },
  { title: 'Bob sends to Ada', file: ['bob', 'ada'] },
  {
    title: 'Ada sends to Bob, not managed',
    file: ['ada', 'bob'],
    settings: { bulkYields: 'never' },
  },
]

export const SLOW_LINE_NATS = ['ada=full-cone', 'bob=full-cone', 'eve=full-cone']

export async function missingForSlowLine(): Promise<string | undefined> {
  const refusal = tryInNamespace(`tc qdisc add dev lo ${SHAPE.join(' ')}`)
  return (await missing()) ?? (refusal && `the kernel cannot limit a link's rate: ${refusal}`)
}

async function shapeAdasLine(): Promise<void> {
  const [, device = ''] = (await natlab('status')).match(/^nat +ada .*\((w\d+)\)/m) ?? []
  await natlab('exec', 'ada', 'tc', 'qdisc', 'add', 'dev', 'eth0', ...SHAPE)
  await natlab('exec', 'inet', 'tc', 'qdisc', 'add', 'dev', device, ...SHAPE)
}

async function run(
  pages: Readonly<Record<Name, Page>>,
  live: 'game' | 'call',
  { title, file, settings }: Case,
) {
  const all = Object.entries(pages)
  await Promise.all(
    all.map(([name, page]) =>
      page.evaluate(enter, { edge, room: `${live} ${title}`, name, settings }),
    ),
  )

  if (live === 'game') {
    await pages.ada.evaluate(startGame)
  } else {
    await Promise.all([pages.ada.evaluate(startCall, 'eve'), pages.eve.evaluate(startCall, 'ada')])
  }

  if (live === 'call') {
    for (const page of [pages.ada, pages.eve]) {
      await page.waitForFunction(showsVideo, null, { timeout: 60_000, polling: 200 })
    }
  }

  await sleep(SETTLE_MS)

  if (file !== undefined) {
    await pages[file[0]].evaluate(sendEndlessFile, file[1])
  }

  const listener = file?.[1] === 'ada' ? pages.ada : pages.eve
  const measured = await (live === 'game'
    ? pages.ada.evaluate(measureGame, MEASURE_MS)
    : listener.evaluate(measureCall, MEASURE_MS))
  const bytes = file === undefined ? 0 : await pages[file[1]].evaluate(movedBytes)

  for (const [, page] of all) {
    await page.reload()
    await page.waitForFunction('globalThis.ready === true')
  }

  return { ...measured, fileKbps: Math.round((bytes * 8) / MEASURE_MS) }
}

export const besideFile =
  (live: 'game' | 'call') => async (lab: Lab, print: (line: string) => void, isBrief: boolean) => {
    const [ada, bob, eve] = await Promise.all([lab.page('ada'), lab.page('bob'), lab.page('eve')])
    for (const page of [ada, eve]) {
      await page.context().grantPermissions(['camera', 'microphone'])
    }

    await shapeAdasLine()

    if (isBrief) {
      print(JSON.stringify(await run({ ada, bob, eve }, live, UPLOAD)))
      return []
    }

    const faults: string[] = []
    let aloneMs = 0

    for (const each of CASES) {
      const result = await run({ ada, bob, eve }, live, each)
      print(`${live}, ${each.title}: ${JSON.stringify(result)}`)

      if (each.file === undefined) {
        aloneMs = result.p95Ms
      }

      const isDisturbed = result.p95Ms > aloneMs + ADDED_MS_MAX
      if (each.settings !== undefined) {
        if (!isDisturbed) {
          faults.push('the link is too fast: an unmanaged transfer added no delay')
        }
      } else if (isDisturbed) {
        faults.push(`${each.title}: the file disturbs the ${live}`)
      } else if (each.file !== undefined && result.fileKbps < LINE_KBPS * FILE_PART_MIN[live]) {
        faults.push(`${each.title}: the file transfer got too little bandwidth`)
      }
    }

    return faults
  }
