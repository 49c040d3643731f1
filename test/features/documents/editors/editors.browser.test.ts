// Three devices type into CodeMirror and TipTap with real key events. Each has its own connection
// to the edge.
import type { Page } from 'playwright-core'
import { expect, it, onTestFinished } from 'vitest'
import { FlakyProxy } from '../../../support/network/flaky-proxy.ts'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { pageScript } from '../../../support/pages/page-script.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import type { open } from './page.ts'

type Screen = ReturnType<Awaited<ReturnType<typeof open>>>

const SOON = { timeout: 40_000 }

class Tab {
  readonly name: string
  readonly page: Page
  readonly line: FlakyProxy

  constructor(name: string, page: Page, line: FlakyProxy) {
    this.name = name
    this.page = page
    this.line = line
  }

  async load(): Promise<this> {
    const script = await pageScript(
      'app',
      "export * from './test/features/documents/editors/page.ts'",
    )
    await this.page.evaluate(
      `${script};app.open('${this.line.url}', '${this.name}').then((f) => { look = f })`,
    )

    return this
  }

  readonly screen = () => this.page.evaluate<Screen>('look()')

  /** Appends a word in both editors. TipTap turns `**word**` into bold text. */
  async type(word: string): Promise<void> {
    for (const editor of ['.cm-content', '.tiptap']) {
      await this.page.focus(editor)
      await this.page.keyboard.press('ControlOrMeta+End')
      await this.page.keyboard.type(` ${word}`)
    }
  }
}

/**
 * Waits until all tabs show the same content, made of exactly the letters in `words`, and each tab
 * shows the cursors of the other tabs only.
 *
 * Words that are typed at the same place and time can interleave, as in "tw threeo". This results
 * from where the editors place the cursor, and no text is lost.
 */
async function converge(tabs: readonly Tab[], words: string, saved: string): Promise<void> {
  const sorted = (text = '') => text.replace(/<.*?>/g, ' ').match(/\w/g)?.sort()
  const look = async () => {
    const screens = await Promise.all(tabs.map((tab) => tab.screen()))
    return {
      versions: new Set(screens.map(({ code, html }) => code + html)).size,
      letters: [sorted(screens[0]?.code), sorted(screens[0]?.html)],
      saved: screens.flatMap((screen) => screen.saved),
      cursors: screens.map(({ cursors }) => cursors),
    }
  }

  const others = (tab: Tab) => tabs.flatMap(({ name }) => (name === tab.name ? [] : [name])).sort()
  await expect.poll(look, SOON).toEqual({
    versions: 1,
    letters: [sorted(words), sorted(words)],
    saved: tabs.flatMap(() => [saved, saved]),
    cursors: tabs.map((tab) => [others(tab), others(tab)]),
  })
}

it('three editors converge after offline edits and a reload, and show only the cursors of connected tabs', async () => {
  const edge = await LocalEdge.start()

  // With WebRTC blocked, a device that loses its connection to the edge cannot reach other devices
  // either.
  const browser = await TestBrowser.launch({ webrtcBlocked: true })
  onTestFinished(() => browser.close().then(() => edge.stop()))
  const device = async (name: string) => {
    const line = await FlakyProxy.before(edge.port)
    onTestFinished(() => line.close())
    return new Tab(name, await browser.page(), line).load()
  }

  const [ada, bob, carol] = [await device('Ada'), await device('Bob'), await device('Carol')]
  const ada2 = await new Tab('Ada 2', await browser.tabBeside(ada.page), ada.line).load()
  const all = [ada, ada2, bob, carol]
  await ada.type('one')

  for (const tab of all) {
    await expect.poll(async () => (await tab.screen()).html, SOON).toContain('one')
  }

  await Promise.all([ada2.type('two'), bob.type('three'), carol.type('four')])
  const online = 'one two three four'
  await converge(all, online, 'edge')

  for (const { line } of [bob, carol]) {
    line.goSilent()
    line.cut()
  }

  await converge([ada, ada2], online, 'edge')
  await Promise.all([ada2.type('five'), bob.type('**six**'), carol.type('seven')])
  await converge([ada, ada2], `${online} five`, 'edge')
  await converge([bob], `${online} six`, 'device')
  await converge([carol], `${online} seven`, 'device')
  await carol.page.reload()
  await converge([await carol.load()], `${online} seven`, 'device')
  await carol.type('eight')

  for (const { line } of [bob, carol]) {
    line.speak()
  }

  const merged = `${online} five six seven eight`
  await converge(all, merged, 'edge')
  expect((await ada.screen()).html).toContain('<strong>six</strong>')

  await browser.killPage(ada.page)
  await ada2.type('nine')
  await converge([ada2, bob, carol], `${merged} nine`, 'edge')
}, 240_000)
