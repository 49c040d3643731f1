// `npm run record` records docs/images/playground.gif for the README. It uses the playground in
// real time, and shows real round-trip times, so run it on an idle machine with the font Inter.

import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Page } from 'playwright-core'
import sharp from 'sharp'
import { PlaygroundPage } from '../test/dashboard/playground-page.ts'
import { startChromium } from '../test/support/pages/browser.ts'
import { freePort } from '../test/support/servers/local-edge.ts'
import { root } from './paths.ts'

const TARGET = join(root, 'docs', 'images', 'playground.gif')
const VIEWPORT = { width: 1_280, height: 880 }
const FRAME_MS = 100
const READING_MS = 2_200
const CLICKS = [
  'Cut off the edge',
  'Cut off the edge',
  'Take Bob offline',
  'Take Bob offline',
  'See what the edge sees',
]

interface Frame {
  readonly picture: Buffer
  durationMs: number
}

/** Runs in the page. A screencast leaves out the mouse pointer, so this draws one. */
function preparePage(): void {
  const pointer = document.body.appendChild(document.createElement('div'))
  pointer.innerHTML =
    '<svg width="16" height="22"><path d="M1 1v16l4-3.5 3 7 3-1.3-3-6.7h5z" stroke="#fff"/></svg>'
  pointer.style.cssText =
    'position: fixed; top: 0; left: 0; pointer-events: none; transition: translate 0.4s'
  addEventListener('pointermove', ({ x, y }) => {
    pointer.style.translate = `${x}px ${y}px`
  })
}

async function perform(playground: PlaygroundPage): Promise<void> {
  await playground.notes('Ada').press('ControlOrMeta+End')
  await playground.page.keyboard.type('\nRain or shine!', { delay: 70 })
  await sleep(READING_MS / 2)

  for (const title of CLICKS) {
    await playground.control(title).locator('i').hover()
    await sleep(500)
    await playground.flip(title)
    await sleep(READING_MS)
  }
}

/** Samples the screen at a constant rate while the action runs. */
async function record(page: Page, action: () => Promise<void>): Promise<Frame[]> {
  let picture = await page.screenshot()
  const session = await page.context().newCDPSession(page)
  session.on('Page.screencastFrame', ({ data, sessionId }) => {
    picture = Buffer.from(data, 'base64')
    void session.send('Page.screencastFrameAck', { sessionId })
  })
  await session.send('Page.startScreencast', { format: 'png' })

  const frames: Frame[] = []
  const sampler = setInterval(() => {
    const last = frames.at(-1)
    if (last?.picture.equals(picture)) {
      last.durationMs += FRAME_MS
    } else {
      frames.push({ picture, durationMs: FRAME_MS })
    }
  }, FRAME_MS)

  await action().finally(() => clearInterval(sampler))
  await session.send('Page.stopScreencast')
  return frames
}

/** Runs the script of `npm start`, and resolves to its address. */
async function startEdge(cleanup: AsyncDisposableStack): Promise<string> {
  const port = await freePort()
  const child = spawn(process.execPath, ['scripts/start.ts', '--port', `${port}`], {
    cwd: root,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  cleanup.use(child)

  return new Promise((resolve, reject) => {
    child.on('exit', (code) => reject(new Error(`npm start ended with the code ${code}`)))
    child.stdout.on('data', (output) => {
      if (output.includes('Waypost is running')) {
        resolve(`http://localhost:${port}`)
      }
    })
  })
}

await using cleanup = new AsyncDisposableStack()
const url = await startEdge(cleanup)
const browser = cleanup.use(await startChromium())

const page = await browser.newPage({ viewport: VIEWPORT })
const playground = await new PlaygroundPage(page).open(url)
await page.evaluate(preparePage)
await playground.notes('Ada').hover({ position: { x: 300, y: 80 } })
await sleep(READING_MS)

const frames = await record(page, () => perform(playground))
const pictures = frames.map(({ picture }) => picture)
const { size } = await sharp(pictures, { join: { animated: true }, limitInputPixels: false })
  .gif({
    delay: frames.map(({ durationMs }) => durationMs),
    dither: 0,
    effort: 4,
    interFrameMaxError: 4,
  })
  .toFile(TARGET)

console.log(`Saved ${frames.length} frames to ${TARGET} (${Math.round(size / 1_000)} kB)`)
