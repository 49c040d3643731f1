// Runs the examples' pages in two Chromium tabs, with the sources of the client and the edge. The
// examples that have a server of their own need the built package, so other files run them.

import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import type { Page } from 'playwright-core'
import { renderSVG } from 'uqr'
import type { ViteDevServer } from 'vite'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { CLOSE_CODE_BASE, REFUSAL } from '../../protocol/core/wire/frame-registry.ts'
import { openClient } from '../support/clients/clients.ts'
import { blockWebrtc, goesOffline, TestBrowser } from '../support/pages/browser.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { expectAccessible } from './accessibility.ts'
import { button, hashOf, LOAD_MS_MAX, serveExamples, shows } from './pages.ts'

let edge: LocalEdge
let browser: TestBrowser
let server: ViteDevServer

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  server = await serveExamples(edge.url)
}, 90_000)
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await server?.close()
  await edge?.stop()
})

async function open(path: string): Promise<Page> {
  const page = await browser.emptyPage()
  page.setDefaultNavigationTimeout(LOAD_MS_MAX)
  await page.goto(`${server.resolvedUrls?.local[0]}${path}`)
  return page
}

it('the chat example shows typing and messages in the other tab', async () => {
  const [one, other] = [await open('chat/'), await open('chat/')]
  for (const page of [one, other]) {
    await shows(page, '#people', '2 here')
  }

  await one.getByRole('textbox', { name: 'Message' }).fill('<b>hello</b>')
  await shows(other, '.typing', 'is typing')
  await one.keyboard.press('Enter')
  await shows(other, '.message p', '<b>hello</b>')
  await shows(one, '.message small', 'You')
  await expectAccessible(other)
})

it('the chat example shows a new name, a reaction and an outage', async () => {
  const [one, other] = [await open('chat/'), await open('chat/')]
  for (const page of [one, other]) {
    await shows(page, '#people', '2 here')
  }

  await one.getByLabel('Your name').fill('Ada')
  await other.getByRole('img', { name: 'Ada' }).waitFor()
  await Promise.all([shows(other, '.reaction', '🎉'), button(one, '🎉').click()])
  await goesOffline(one)
  await shows(one, '#status', 'Offline')
  await one.context().setOffline(false)
  await shows(one, '#status', 'Online')
})

/** Opens a page that cannot reach the edge until `recover` is called. */
async function openDuringOutage(path: string) {
  const page = await browser.emptyPage()
  const edgeRoutes = /\/edge\/v1\//
  let isDown = true

  await page.route(edgeRoutes, (route) => (isDown ? route.abort() : route.continue()))
  await page.routeWebSocket(edgeRoutes, (socket) =>
    isDown ? socket.close() : void socket.connectToServer(),
  )
  await page.goto(`${server.resolvedUrls?.local[0]}${path}`)
  await shows(page, '#status', 'Offline')

  const recover = async () => {
    isDown = false
    await shows(page, '#status', 'Online')
  }

  return { page, recover }
}

it('the chat example opens during an outage, says why it is offline, and joins afterwards', async () => {
  const other = await open('chat/')
  await shows(other, '#status', 'Online')
  const { page, recover } = await openDuringOutage('chat/')
  await shows(page, '[role=alert]', /\w/)
  await page.getByRole('textbox', { name: 'Message' }).fill('Anyone there?')
  await page.keyboard.press('Enter')

  await recover()
  await shows(other, '.message p', 'Anyone there?')
  expect(await page.textContent('[role=alert]')).toBe('')
})

it('the editor example takes edits when it opens during an outage, and saves them afterwards', async () => {
  const { page, recover } = await openDuringOutage('editor/')
  await page.getByRole('textbox').fill('Written offline')
  await shows(page, '#saved', 'Saved on this device')
  await page.reload()
  await shows(page, '.tiptap', 'Written offline')

  await recover()
  await shows(page, '#saved', /^Saved$/)
})

it('the chat example shows why it could not join', async () => {
  const page = await browser.emptyPage()
  const refusal = { code: CLOSE_CODE_BASE + REFUSAL['room-full'], reason: 'room-full' }
  await page.routeWebSocket(/v1\/rooms/, (socket) => socket.close(refusal))
  await page.goto(`${server.resolvedUrls?.local[0]}chat/`)
  await shows(page, '[role=alert]', 'full')
})

it('the cursors example shows a pointer over the same choice on a screen of another size', async () => {
  const [desktop, phone] = [await open('cursors/'), await open('cursors/')]
  await phone.setViewportSize({ width: 390, height: 760 })
  await shows(desktop, '#people', '2 here')
  const distanceTo = async (name: RegExp) => {
    const cursor = await phone
      .locator('.cursor')
      .evaluate((element) => element.getBoundingClientRect().toJSON())
    const choice = (await phone.getByRole('button', { name }).boundingBox())!

    return Math.hypot(
      choice.x + choice.width / 2 - cursor.x,
      choice.y + choice.height / 2 - cursor.y,
    )
  }

  await desktop.getByRole('button', { name: /Sushi/ }).hover()
  await expect.poll(() => distanceTo(/Sushi/)).toBeLessThan(2)
  await shows(phone, 'button', /Sushi 1 pointing/)
  await button(desktop, 'Invite').press('Tab')
  await expect.poll(() => distanceTo(/Pizza/)).toBeLessThan(2)
  await expectAccessible(phone)
})

it('the cursors example shows a late joiner the scores, and goes on when its host leaves', async () => {
  const host = await open('cursors/')
  await shows(host, '.scores [data-self=true]', 'host')
  const player = await open('cursors/')
  await shows(player, '#round', 'Round')

  const ownPoints = async () => Number(await player.locator('[data-self=true] b').textContent())
  const followOrder = async () => {
    const [dish] = (await player.locator('h2').innerText()).split(',')
    await player.getByRole('button', { name: dish ?? '' }).hover()
    return ownPoints()
  }

  await expect.poll(followOrder).toBeGreaterThan(0)

  const late = await open('cursors/')
  await shows(late, '.scores [data-self=false] b', /[1-9]/)

  await host.close()
  await shows(player, '.scores [data-self=true]', 'host')
  const points = await ownPoints()
  expect(points).toBeGreaterThan(0)
  await expect.poll(followOrder).toBeGreaterThan(points)
  await expect
    .poll(async () => Number(await late.locator('[data-self=false] b').textContent()))
    .toBeGreaterThan(points)
})

it('the cursors example accepts a round only from the host', async () => {
  await using client = await openClient(edge.url)
  const room = await client.room('lunch').ready
  const page = await open('cursors/')
  await shows(page, '.scores [data-self=false]', 'host')

  await using cheater = await openClient(edge.url)
  const cheatersRoom = await cheater.room('lunch').ready
  const round = { term: room.host.term, order: 0, endsAt: room.now() + 60_000, scores: {} }
  const pageOnly = () => ({ to: room.peers.filter(({ id }) => id !== cheater.id) })

  await room.channel('game').send({ ...round, round: 2 }, pageOnly())
  await shows(page, '#round', 'Round 2.')
  await cheatersRoom.channel('game').send({ ...round, round: 999 }, pageOnly())

  // Once the page shows the cheater's next change, it has rendered the forged round too, if ever.
  cheatersRoom.updatePresence({ name: 'Eve' })
  await shows(page, '.scores', 'Eve')
  expect(await page.textContent('#round')).toContain('Round 2.')
})

it('the editor example shows the text and the cursor on another device that opens the invite URL', async () => {
  const one = await open('editor/')
  await one.getByRole('textbox').fill('Hello')
  const other = await open(`editor/${hashOf(one)}`)
  await shows(other, '.tiptap', 'Hello')
  await shows(other, '.collaboration-carets__label', /\w+ \w+/)
  await one.keyboard.press('ControlOrMeta+A')
  await button(one, 'Heading').click()
  await shows(other, 'h2', 'Hello')
  await shows(one, '#saved', /^Saved$/)
  await expectAccessible(one)
})

it("the video-call example shows a caller's camera and name, mutes her, and removes her when she leaves", async () => {
  const ada = await open('video-call/')
  await ada.waitForURL(/#/)
  const bob = await open(`video-call/${hashOf(ada)}`)
  await ada.getByLabel('Your name').fill('Ada')

  for (const page of [ada, bob]) {
    await button(page, 'Join the call').click()
  }

  // Joining loads hundreds of modules from Vite, which takes far longer than the call's setup.
  for (const page of [ada, bob]) {
    await shows(page, '#people', '2 here')
  }

  const tile = bob.locator('figure', { hasText: 'Ada' })
  await expect
    .poll(() => tile.locator('video').evaluate((video: HTMLVideoElement) => video.currentTime))
    .toBeGreaterThan(0.5)
  await button(ada, 'Mute').click()
  await shows(bob, 'figcaption', 'Ada · muted')
  const isMicrophoneOn = (video: HTMLVideoElement) =>
    (video.srcObject as MediaStream).getAudioTracks()[0]?.enabled
  expect(await ada.locator('video').first().evaluate(isMicrophoneOn)).toBe(false)
  await button(ada, 'Leave').click()
  await tile.waitFor({ state: 'detached' })
  await expectAccessible(bob)
})

const drop = (page: Page, name: string, buffer: Buffer, mimeType = '') =>
  page.setInputFiles('[type=file]', { name, mimeType, buffer })

/** Opens the file drop in `receiver`, and in a new page that is returned. */
async function openFileDrop(receiver: Page): Promise<Page> {
  const sender = await open('file-drop/')
  await receiver.goto(sender.url())
  await shows(sender, '#people', '2 here')
  return sender
}

/** Saves the received file with the keyboard, and expects it to have this name and these bytes. */
async function expectToSave(page: Page, name: string, bytes: Buffer): Promise<void> {
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    page.getByRole('link', { name: 'Save' }).press('Enter'),
  ])

  expect(download.suggestedFilename()).toBe(name)
  expect(readFileSync(await download.path()).equals(bytes)).toBe(true)
}

/** Counts the files that the file drop has in the origin-private file system. */
const countStoredFiles = (page: Page) =>
  page.evaluate(async () => {
    const count = async (folder: FileSystemDirectoryHandle): Promise<number> => {
      let total = 0
      for await (const entry of folder.values()) {
        total += entry.kind === 'file' ? 1 : await count(entry as FileSystemDirectoryHandle)
      }

      return total
    }

    // A folder may be deleted while it is being counted.
    return count(await navigator.storage.getDirectory()).catch(() => undefined)
  })

it('the file-drop example delivers a file to someone who opens its link later', async () => {
  const one = await open('file-drop/')
  await shows(one, '#status', 'Online')
  const bytes = randomBytes(300_000)
  await drop(one, 'page.html', bytes, 'text/html')

  const link = await one.getByLabel('Link', { exact: true }).inputValue()
  expect(decodeURIComponent((await one.locator('#qr').getAttribute('src'))!)).toContain(
    renderSVG(link, { border: 3 }),
  )
  const other = await browser.emptyPage()
  await other.goto(link)
  await expectToSave(other, 'page.html', bytes)
  expect(await countStoredFiles(other)).toBe(1)

  const servedType = await other
    .getByRole('link', { name: 'Save' })
    .evaluate(async ({ href }: HTMLAnchorElement) => (await (await fetch(href)).blob()).type)
  expect(servedType).toBe('application/octet-stream')

  await shows(one, '#files', 'Sent to')
  for (const page of [one, other]) {
    await shows(page, '.details', /^[\d.]+ [kM]B\/s on average · (direct|relayed)$/)
  }

  await expectAccessible(other)
})

it('the file-drop example shows the speed, the path and a pause, and announces none of them', async () => {
  const receiver = await browser.emptyPage()
  await receiver.addInitScript(blockWebrtc)
  const sender = await openFileDrop(receiver)

  // The relay's bandwidth limit makes this last for several seconds.
  const bytes = randomBytes(20_000_000)
  await drop(sender, 'video.mp4', bytes)
  for (const page of [sender, receiver]) {
    await shows(page, '.details', /^[1-9]\d?% · [\d.]+ [kM]B\/s · relayed$/)
  }

  await goesOffline(receiver)
  for (const page of [sender, receiver]) {
    await shows(page, '.details', 'paused')
  }

  await expectAccessible(receiver, 'file-drop-paused')
  await receiver.context().setOffline(false)
  await expectToSave(receiver, 'video.mp4', bytes)
  await expect
    .poll(() => receiver.getByRole('log').locator('p').allTextContents())
    .toEqual([expect.stringContaining('Receiving from'), expect.stringContaining('Received from')])
})

it('the file-drop example deletes the files of a closed tab, but not those of an open one', async () => {
  const receiver = await browser.emptyPage()
  const sender = await openFileDrop(receiver)
  const bytes = randomBytes(1_000)
  await drop(sender, 'notes.txt', bytes)
  await shows(receiver, '#files', 'Received from')

  const otherTab = await receiver.context().newPage()
  await otherTab.goto(sender.url())
  await shows(otherTab, '#files', 'Received from')
  expect(await countStoredFiles(otherTab)).toBe(2)
  await expectToSave(receiver, 'notes.txt', bytes)

  await receiver.close()
  await expect.poll(() => countStoredFiles(otherTab)).toBe(1)
  await expectToSave(otherTab, 'notes.txt', bytes)
})

it('the file-drop example says that the storage is full, and deletes the incomplete file', async () => {
  const receiver = await browser.emptyPage()
  const session = await receiver.context().newCDPSession(receiver)
  const { origin } = new URL(server.resolvedUrls!.local[0]!)
  await session.send('Storage.overrideQuotaForOrigin', { origin, quotaSize: 1_000_000 })

  const sender = await openFileDrop(receiver)
  await drop(sender, 'video.mp4', Buffer.alloc(10_000_000))
  await shows(receiver, '.failed', 'there is not enough storage space')
  await shows(sender, '.failed', 'failed')
  expect(await countStoredFiles(receiver)).toBe(0)
})

it('the file-drop example receives into memory if the browser cannot write files', async () => {
  const receiver = await browser.emptyPage()
  await receiver.addInitScript('delete FileSystemFileHandle.prototype.createWritable')
  const bytes = randomBytes(1_000)
  await drop(await openFileDrop(receiver), 'notes.txt', bytes)

  await expectToSave(receiver, 'notes.txt', bytes)
  expect(await countStoredFiles(receiver)).toBe(0)
})
