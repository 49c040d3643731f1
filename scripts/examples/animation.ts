// Records docs/images/workspace.gif: Ada and Bob use examples/workspace in two windows, in real
// time. Run `npm run build` first, and install ffmpeg and the font Inter.
//
//   node scripts/examples/animation.ts

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Locator, Page } from 'playwright-core'
import { TestBrowser } from '../../test/support/browser.ts'
import { root } from '../paths.ts'
import { furnishWorkspace, withExample } from './stage.ts'

const WINDOW = { width: 710, height: 510 }
const MARGIN = 14
const TITLE_BAR = 34
const FRAMES_PER_SECOND = 20
const target = join(root, 'docs', 'images', 'workspace.gif')
const folder = mkdtempSync(join(tmpdir(), 'waypost-animation-'))

/** Runs in the page. A screencast leaves out the mouse pointer, so this draws one. */
function drawPointer(): void {
  const pointer = document.body.appendChild(document.createElement('div'))
  pointer.innerHTML =
    '<svg width="16" height="22"><path d="M1 1v16l4-3.5 3 7 3-1.3-3-6.7h5z" stroke="#fff"/></svg>'
  pointer.style.cssText = 'position: fixed; top: 0; left: 0; z-index: 9; pointer-events: none'
  addEventListener('pointermove', ({ x, y }) =>
    pointer.style.setProperty('translate', `${x}px ${y}px`),
  )
}

/**
 * Returns functions that use a page at a person's speed. They follow the clock, so a slow machine
 * drops steps instead of slowing down.
 */
async function personAt(page: Page, x: number, y: number) {
  let at = { x, y }
  await page.setViewportSize(WINDOW)
  await page.evaluate(drawPointer)
  await page.mouse.move(at.x, at.y)
  async function during(durationMs: number, step: (fraction: number) => Promise<void>) {
    for (let start = performance.now(), fraction = 0; fraction < 1; ) {
      fraction = Math.min(1, (performance.now() - start) / durationMs)
      await Promise.all([step(fraction), sleep(25)])
    }
  }
  async function point(element: Locator, x: number, durationMs: number) {
    const box = await element.evaluate((element) => element.getBoundingClientRect().toJSON())
    const [from, to] = [at, { x: box.x + x, y: box.y + box.height / 2 }]
    at = to
    await during(durationMs, (fraction) => {
      const eased = (1 - Math.cos(Math.PI * fraction)) / 2
      return page.mouse.move(from.x + (to.x - from.x) * eased, from.y + (to.y - from.y) * eased)
    })
  }
  async function click(element: Locator, x: number, durationMs: number) {
    await point(element, x, durationMs)
    await page.mouse.click(at.x, at.y)
  }
  async function type(text: string) {
    let typed = 0
    await during(text.length * 50, async (fraction) => {
      const next = text.slice(typed, Math.round(text.length * fraction))
      typed += next.length
      if (next) await page.keyboard.insertText(next)
    })
  }
  const [chat, field] = [
    page.getByRole('link', { name: 'Team chat' }),
    page.getByPlaceholder('Message the team'),
  ]
  const text = (text: string) => page.locator('main').getByText(text)
  return { point, click, type, text, chat, field, enter: () => page.keyboard.press('Enter') }
}
type Person = Awaited<ReturnType<typeof personAt>>

async function playAda(ada: Person): Promise<void> {
  await ada.click(ada.text('Invite the beta testers'), 270, 600)
  await ada.enter()
  await ada.type('Write the announcement')
  await ada.point(ada.text('Record the demo'), 290, 700)
  await ada.point(ada.text('Before Friday'), 190, 700)
  await sleep(500)
  await ada.click(ada.chat, 110, 600)
  await ada.click(ada.field, 300, 500)
  await ada.type('The plan is ready. Ship it?')
  await ada.enter()
  await ada.point(ada.text('The plan is ready'), 250, 700)
}

async function playBob(bob: Person): Promise<void> {
  await bob.point(bob.text('Before Friday'), 220, 800)
  await bob.click(bob.text('Record the demo'), 290, 600)
  await bob.type(' (done!)')
  await bob.point(bob.text('Write the'), 260, 700)
  await bob.point(bob.text('Invite the beta testers'), 230, 700)
  await sleep(700)
  await bob.click(bob.chat, 120, 600)
  await bob.point(bob.text('meet you'), 290, 700)
  await bob.text('Ship it?').waitFor()
  await bob.click(bob.field, 300, 500)
  await bob.type('Let’s go!')
  await bob.enter()
}

/**
 * Starts recording a page. Returns a function that stops, and writes the frames between two times
 * at a constant rate.
 */
async function record(page: Page, name: string) {
  const frames: { data: string; seconds: number }[] = []
  const session = await page.context().newCDPSession(page)
  session.on('Page.screencastFrame', ({ data, metadata, sessionId }) => {
    frames.push({ data, seconds: metadata.timestamp ?? 0 })
    // The page may have closed.
    session.send('Page.screencastFrameAck', { sessionId }).catch(() => {})
  })
  await session.send('Page.startScreencast', { format: 'png' })
  return async (start: number, end: number) => {
    await session.send('Page.stopScreencast')
    for (let index = 0; index < (end - start) * FRAMES_PER_SECOND; index++) {
      const frame =
        frames.findLast(({ seconds }) => seconds <= start + index / FRAMES_PER_SECOND) ?? frames[0]
      writeFileSync(join(folder, `${name}-${index}.png`), frame?.data ?? '', 'base64')
    }
  }
}

async function drawWindows(page: Page): Promise<void> {
  const window = (title: string) => `<div><header><b>●●●</b>${title}</header></div>`
  await page.setViewportSize({
    width: 2 * WINDOW.width + 3 * MARGIN,
    height: WINDOW.height + TITLE_BAR + 2 * MARGIN,
  })
  await page.setContent(`<style>
    body { display: flex; gap: ${MARGIN}px; margin: ${MARGIN}px; background: #5b3fd6; font: 500 13px/${TITLE_BAR}px Inter, sans-serif }
    div { flex: 1; height: ${WINDOW.height + TITLE_BAR}px; border-radius: 10px 10px 0 0; background: #1f1a38; color: #e4e0fa; text-align: center }
    b { position: absolute; translate: -295px; color: #5d5685; letter-spacing: 4px }
  </style>${window('Ada’s browser')}${window('Bob’s browser')}`)
  await page.screenshot({ path: join(folder, 'windows.png') })
}

function encode(): void {
  const top = MARGIN + TITLE_BAR
  const filters = [
    `[0][1]overlay=${MARGIN}:${top}:shortest=1:format=rgb[left]`,
    `[left][2]overlay=${WINDOW.width + 2 * MARGIN}:${top}:format=rgb,split[frames][sample]`,
    '[sample]fps=1,palettegen[palette]',
    '[frames][palette]paletteuse=dither=none:diff_mode=rectangle',
  ]
  const input = (file: string) => ['-framerate', `${FRAMES_PER_SECOND}`, '-i', file]
  const inputs = ['-loop', '1', ...['windows.png', 'ada-%d.png', 'bob-%d.png'].flatMap(input)]
  execFileSync(
    'ffmpeg',
    ['-y', '-v', 'error', ...inputs, '-filter_complex', filters.join(';'), target],
    {
      cwd: folder,
    },
  )
}

const browser = await TestBrowser.launch()
try {
  await drawWindows(await browser.emptyPage())
  await withExample(browser, 'workspace', async (open) => {
    const [adaPage, bobPage] = await furnishWorkspace(open)
    const [ada, bob] = [await personAt(adaPage, 440, 330), await personAt(bobPage, 570, 230)]
    const recordings = [await record(adaPage, 'ada'), await record(bobPage, 'bob')]
    await sleep(1_000)
    const start = Date.now() / 1_000
    await Promise.all([playAda(ada), playBob(bob)])
    await ada.text('Let’s go').waitFor()
    await sleep(1_300)
    const end = Date.now() / 1_000
    for (const stop of recordings) await stop(start, end)
    console.log(`Recorded ${(end - start).toFixed(1)} seconds`)
  })
  encode()
  console.log(`Saved ${target} (${Math.round(statSync(target).size / 1_000)} kB)`)
} finally {
  await browser.close()
  rmSync(folder, { recursive: true, force: true })
}
