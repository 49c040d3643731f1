// Uses every switch of the playground in a real browser. The page's own account is not enough, so
// the tests type their own text, and watch the sockets through the browser's debugging protocol.

import type { Page, WebSocket } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { expectStatedOutput, SAMPLES } from '../support/samples.ts'
import type { LocalEdge } from '../support/servers/local-edge.ts'
import { seriousFindings } from './axe.ts'
import { startEdgeWithDashboard } from './edge-with-dashboard.ts'
import { PlaygroundPage } from './playground-page.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  edge = await startEdgeWithDashboard({ REPORT_EVERY_MS: 5_000, NETWORK_VIEW: 'open' })
  browser = await TestBrowser.launch()
})

afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

describe('the playground on a local edge', () => {
  let page: Page
  let tab: PlaygroundPage
  const sockets: WebSocket[] = []
  const frames: Buffer[] = []

  const countOpenSockets = () => sockets.filter((socket) => !socket.isClosed()).length
  const readPath = () => page.locator('.path-label').textContent()
  const runInConsole = (code: string) => page.evaluate(`(async () => { ${code} })()`)

  beforeAll(async () => {
    page = await browser.emptyPage()
    await page.setViewportSize({ width: 1_440, height: 900 })
    await page.emulateMedia({ reducedMotion: 'reduce' })

    page.on('websocket', (socket) => {
      sockets.push(socket)
      socket.on('framesent', ({ payload }) => frames.push(Buffer.from(payload)))
      socket.on('framereceived', ({ payload }) => frames.push(Buffer.from(payload)))
    })

    tab = await new PlaygroundPage(page).open(edge.url)
  })

  afterEach(() => expect(tab.errors.splice(0)).toEqual([]))
  afterAll(() => browser.closePages())

  it('opens with two connected users who share notes, cursors and a chat', async () => {
    await expect.poll(readPath).toMatch(/^Direct · [<\d,]+ ms$/)
    await tab.message('Bob', 'Hi Bob!').waitFor()

    await tab.notes('Ada').hover()
    await tab.window('Bob').locator('.pointer').waitFor()
    await tab.window('Bob').locator('.caret').waitFor()

    // The two emoji differ only in their second UTF-16 code unit.
    await tab.append('Ada', '\n😀')
    await page.keyboard.press('Shift+ArrowLeft')
    await page.keyboard.insertText('😁')
    await expect.poll(() => tab.notes('Bob').inputValue()).toMatch(/^Saturday.*coffee\n😁$/s)
  })

  it('moves the chat to the relay without a loss while the direct connection is blocked', async () => {
    await tab.flip('Block the direct connection')
    await expect.poll(readPath).toMatch(/^Relayed/)
    expect(await tab.message('Bob', 'Still there?').count()).toBe(1)

    await tab.say('Bob', '<b>blocked</b>')
    await tab.message('Ada', '<b>blocked</b>').getByText('relay').waitFor()

    await tab.flip('Block the direct connection')
    await tab.say('Bob', 'open again')
    await tab.message('Ada', 'open again').getByText('direct').waitFor()
  })

  it('keeps editing without the edge, and saves the edits when it returns', async () => {
    await tab.flip('Cut off the edge')
    await expect.poll(countOpenSockets).toBe(0)

    await tab.append('Ada', ' no server')
    await expect.poll(() => tab.notes('Bob').inputValue()).toContain('no server')
    await tab.window('Ada').getByText('Saved on this device').waitFor()

    await tab.flip('Cut off the edge')
    await tab.window('Ada').getByText('Saved at the edge').waitFor()
    expect(countOpenSockets()).toBeGreaterThan(0)
  })

  it('keeps mail for Bob while he is offline, and merges the edits afterwards', async () => {
    await tab.flip('Take Bob offline')
    await tab.append('Ada', ' hers')
    await tab.append('Bob', ' his')
    await tab.say('Bob', 'from a tunnel')
    await tab.say('Ada', 'for later')

    await page.locator('.services').getByText('2 messages').waitFor()
    expect(await tab.message('Bob', 'for later').count()).toBe(0)
    expect(await tab.notes('Ada').inputValue()).not.toContain(' his')

    await tab.flip('Take Bob offline')
    await tab.message('Bob', 'for later').getByText('mailbox').waitFor()
    await tab.message('Ada', 'from a tunnel').waitFor()
    await expect.poll(() => tab.notes('Ada').inputValue()).toMatch(/ hers his| his hers/)
    await expect.poll(() => tab.notes('Bob').inputValue()).toBe(await tab.notes('Ada').inputValue())
  })

  it('keeps the users apart while two outages leave no path, and loses no edit', async () => {
    await tab.flip('Block the direct connection')
    expect(await tab.flip('Cut off the edge')).toContain('You stopped them')
    expect(await tab.control('Block the direct connection').isChecked()).toBe(true)
    expect(await readPath()).toBe('No connection')

    await tab.append('Ada', ' apart')
    await tab.say('Ada', 'when you can')
    expect(await tab.notes('Bob').inputValue()).not.toContain('apart')

    await tab.flip('Cut off the edge')
    await expect.poll(() => tab.notes('Bob').inputValue()).toContain('apart')
    await tab.message('Bob', 'when you can').waitFor()
    await tab.flip('Block the direct connection')
  })

  it('adds whole words, and removes none, however quickly the switches are flipped', async () => {
    const titles = ['Block the direct connection', 'Cut off the edge', 'Take Bob offline']
    const before = await tab.notes('Ada').inputValue()

    for (const title of [...titles, ...titles.toReversed(), ...titles, ...titles]) {
      await tab.control(title).click()
    }

    await tab.flip('Take Bob offline')
    await tab.flip('Take Bob offline')
    expect(await page.getByRole('switch', { checked: true }).count()).toBe(0)

    const listItems = (text: string) => text.split('\n')[2]?.split(', ').slice(1) ?? []
    const items = listItems(await tab.notes('Bob').inputValue())
    expect(items).toEqual(expect.arrayContaining(listItems(before)))

    for (const item of items) {
      expect(item).toMatch(/^(a compass|apples|plasters|a torch)( no\. \d+)?$/)
    }
  })

  it('shows the frames that crossed the sockets, which contain nothing that was typed', async () => {
    expect(await tab.flip('See what the edge sees')).toContain('none contained')

    const shown = await page.locator('.frames code').allTextContents()
    const readWire = () =>
      Buffer.concat(frames)
        .toString('latin1')
        .replace(/[^ -~]/g, '·')

    const missingFrom = (wire: string) => shown.filter((frame) => !wire.includes(frame))

    expect(shown.length).toBeGreaterThan(10)
    await expect.poll(() => missingFrom(readWire())).toEqual([])
    expect(readWire()).not.toMatch(/secret cake|Still there|for later|no server/)

    // A search does find what is there.
    await page.getByLabel('Search the frames').fill(/[a-z]{3,}/i.exec(shown.join(' '))![0])
    await page.getByText(/^In [1-9]\d* of \d+ frames$/).waitFor()
    await page.getByLabel('Search the frames').fill('secret')
    await page.getByText(/^In 0 of \d+ frames$/).waitFor()
  })

  it('ends an outage to publish a file, which Bob then fetches from the DHT', async () => {
    const requests: string[] = []
    page.on('response', (response) => {
      if (response.ok() && response.url().includes('/dht/')) {
        requests.push(`${response.frame().name()} ${response.request().method()}`)
      }
    })

    await tab.flip('Cut off the edge')
    expect(await tab.flip('Publish a file to the DHT')).toContain('switched off “Cut off the edge”')

    expect(await tab.control('Cut off the edge').isChecked()).toBe(false)
    expect(requests).toEqual(expect.arrayContaining(['Ada PUT', 'Bob GET']))
    await tab
      .window('Bob')
      .getByAltText('postcard')
      .evaluate((image: HTMLImageElement) => image.decode())
  })

  it('adds peers to the topology and to /network/health, and removes them again', async () => {
    await tab.flip('Add more peers')
    expect(await page.locator('.topology .guest').count()).toBe(4)

    const health = await fetch(`${edge.url}/network/health`)
    expect(await health.json()).toMatchObject({ peers: 6 })

    await page.getByRole('link', { name: 'Network' }).click()
    await page.locator('.peer-options').getByText('Cleo').waitFor()
    await page.getByRole('link', { name: 'Playground' }).click()

    await tab.flip('Add more peers')
    await expect.poll(() => page.locator('.topology .guest').count()).toBe(0)
  })

  it("talks to the README's code sample", async () => {
    const logged: string[] = []
    page.on('console', (message) => logged.push(message.text()))

    await runInConsole(SAMPLES.readme.replaceAll('http://localhost:8787', edge.url))
    await tab.message('Ada', 'Hello, everyone').getByText('Grace').waitFor()
    await tab.message('Bob', 'Hello, everyone').waitFor()

    await tab.say('Bob', 'Welcome')
    await tab.flip('Add more peers')
    await expectStatedOutput(SAMPLES.readme, logged)

    // Only the sample's own peer remains.
    await tab.flip('Add more peers')
    await expect.poll(() => page.locator('.topology .guest').count()).toBe(1)
  })

  it('fits a laptop and a phone, and is accessible in both colour schemes', async () => {
    const explanation = page.locator('.explanation')
    expect(await explanation.evaluate((it) => it.getBoundingClientRect().bottom)).toBeLessThan(900)
    expect(await seriousFindings(page)).toEqual([])

    await page.setViewportSize({ width: 1_366, height: 768 })
    const edgeCard = page.locator('.edge-card')
    expect(await edgeCard.evaluate((it) => it.scrollHeight - it.clientHeight)).toBe(0)

    await tab.say('Ada', 'W'.repeat(300))
    await page.setViewportSize({ width: 360, height: 740 })
    await page.emulateMedia({ colorScheme: 'dark' })
    expect(await seriousFindings(page)).toEqual([])
    expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBe(360)
  })

  it('covers no input on a phone, wherever the page is scrolled to', async () => {
    await page.setViewportSize({ width: 390, height: 844 })

    const covered = await page.locator('.user :is(.editor, input, button)').evaluateAll((inputs) =>
      inputs.flatMap((input) =>
        // These put the input at the top, in the middle and at the bottom of the screen.
        (['start', 'center', 'end'] as const).flatMap((block) => {
          input.scrollIntoView({ block })

          const { x, y, width, height } = input.getBoundingClientRect()
          const hit = document.elementFromPoint(x + width / 2, y + height / 2)
          return input.contains(hit) ? [] : [`${input.ariaLabel ?? 'Notes'} at the ${block}`]
        }),
      ),
    )

    expect(covered).toEqual([])
  })

  it('goes on when the edge really dies', async () => {
    await edge.kill()
    await page.locator('#edge-pill').getByText('Edge unreachable').waitFor()

    await tab.append('Bob', ' killed')
    await expect.poll(() => tab.notes('Ada').inputValue()).toContain('killed')

    await edge.up()
    await page.locator('#edge-pill').getByText('Edge up').waitFor()
  })
})

describe('the playground on a deployed edge', () => {
  let first: PlaygroundPage

  // This name leads to our edge and is a secure context, but the page does not treat it as local.
  const visit = (page: Page) => new PlaygroundPage(page).open(`http://app.localhost:${edge.port}`)

  beforeAll(async () => {
    first = await visit(await browser.emptyPage())
    await first.append('Ada', ' private')
  })

  it('keeps two visitors apart', async () => {
    await first.flip('Block the direct connection')
    const second = await visit(await browser.emptyPage())

    expect(await second.notes('Ada').inputValue()).not.toContain('private')
    expect(await second.page.locator('.services').textContent()).toContain('2 peers')
    expect(await second.page.locator('.path-label').textContent()).toContain('Direct')
    expect(await first.message('Bob', 'Hi Bob!').count()).toBe(1)

    const sample = await second.page.locator('pre').textContent()
    await second.page.evaluate(`(async () => { ${sample} })()`)
    await second.message('Ada', 'Hello from the console').waitFor()
    await second.page.close()
  })

  it('joins from a second tab as a third user, and moves there when the first closes', async () => {
    const second = new PlaygroundPage(await first.page.context().newPage())
    await second.page.goto(first.page.url())

    await second.append('Gus', ' from next door')
    await second.say('Gus', 'Room for one more?')
    await expect.poll(() => first.notes('Bob').inputValue()).toContain('from next door')
    await first.message('Ada', 'Room for one more?').waitFor()

    const readStorage = () =>
      second.page.evaluate(`import('/waypost.js').then(async ({ identities }) => ({
        identities: await identities.list(),
        databases: await indexedDB.databases(),
        local: { ...localStorage },
      }))`)

    const before = await readStorage()

    await first.page.close()
    await second.finishStory()

    expect(await second.notes('Bob').inputValue()).toContain('private')
    expect(await readStorage()).toEqual(before)
    expect(second.page.frames().map((frame) => frame.name())).not.toContain('Gus')
    expect(second.errors).toEqual([])
  })
})
