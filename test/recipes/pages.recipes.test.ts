// Runs the Vue and Svelte components, and the sample pages for Automerge and TinyBase, in Chromium
// against a real edge.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { createBackend, createToken } from '../../client/features/server/index.ts'
import { openTopic } from '../../client/features/topics/index.ts'
import { CLOSE_CODE_BASE, REFUSAL } from '../../protocol/core/wire/frame-registry.ts'
import { newRoom, openClient } from '../support/clients/clients.ts'
import { FlakyProxy } from '../support/network/flaky-proxy.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { buildForServer, serveRecipe, serveRecipeUnbuilt } from './vite-app.ts'

/**
 * Each page defines `mountChat(roomName)`, whose result can change that prop and unmount the
 * component.
 */
const FRAMEWORKS = [
  {
    recipe: 'vue',
    page: `import { createApp, h, ref } from 'vue'
      import Chat from './Chat.vue'
      import { waypost } from './use-room'
      globalThis.waypost = waypost
      globalThis.mountChat = (first) => {
        const name = ref(first)
        const app = createApp(() => h(Chat, { roomName: name.value, userName: 'Ada' }))
        app.mount(document.body.appendChild(document.createElement('div')))
        return { move: (next) => (name.value = next), unmount: () => app.unmount() }
      }`,
    server: `import { createSSRApp } from 'vue'
      import { renderToString } from 'vue/server-renderer'
      import Chat from './Chat.vue'
      console.log(await renderToString(createSSRApp(Chat, { roomName: 'lobby', userName: 'Ada' })))`,
  },
  {
    recipe: 'svelte',
    page: `import { mount, unmount } from 'svelte'
      import { SvelteMap } from 'svelte/reactivity'
      import Chat from './Chat.svelte'
      import { waypost } from './live-room.svelte'
      globalThis.waypost = waypost
      globalThis.mountChat = (first) => {
        const state = new SvelteMap([['name', first]])
        const app = mount(Chat, { target: document.body, props: { get roomName() { return state.get('name') }, userName: 'Ada' } })
        return { move: (next) => void state.set('name', next), unmount: () => unmount(app) }
      }`,
    server: `import { render } from 'svelte/server'
      import Chat from './Chat.svelte'
      console.log(render(Chat, { props: { roomName: 'lobby', userName: 'Ada' } }).body)`,
  },
]

let edge: LocalEdge
let proxy: FlakyProxy
let browser: TestBrowser
/** Uncaught errors, and the warnings of both frameworks. */
const problems: string[] = []

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  proxy = await FlakyProxy.before(edge.port)
})
afterEach(async () => {
  await browser.closePages()
  proxy.recover()
  expect(problems.splice(0)).toEqual([])
})
afterAll(() => Promise.all([browser?.close(), proxy?.close(), edge?.stop()]))

async function open(url: string, edgeUrl = proxy.url): Promise<Page> {
  const page = await browser.emptyPage()
  page.on('pageerror', (error) => problems.push(error.message))
  page.on(
    'console',
    (line) => /\[(Vue warn|svelte)\]/.test(line.text()) && problems.push(line.text()),
  )
  await page.addInitScript(`globalThis.edgeUrl = '${edgeUrl}'`)
  await page.clock.install()
  await page.goto(url)

  return page
}

const shows = (page: Page, selector: string, ...texts: unknown[]) =>
  expect.poll(() => page.locator(selector).allTextContents()).toEqual(texts)
const [STATUS, LOG] = ['[role=status]', '[role=log] p']
const UNREACHABLE = expect.stringMatching(/could not connect|no answer/)

async function say(page: Page, text: string): Promise<void> {
  await page.getByLabel('Message').fill(text)
  await page.keyboard.press('Enter')
}

async function roomOf(name: string, url = edge.url) {
  const room = await (await openClient(url)).room(newRoom(), { presence: { name } }).ready
  const received: unknown[] = []
  room.channel('chat').on('message', (text) => void received.push(text))
  const sees = (...names: string[]) =>
    expect.poll(() => room.peers.map((peer) => peer.presence.name)).toEqual(names)

  return { room, received, sees }
}

describe.each(FRAMEWORKS)('the $recipe component', ({ recipe, ...scripts }) => {
  let url = ''
  beforeAll(async () => {
    const app = await serveRecipe(recipe, scripts.page)
    url = app.url
    return app.close
  })

  async function mount(room: string): Promise<Page> {
    const page = await open(url)
    await page.evaluate(`globalThis.chat = mountChat('${room}')`)
    return page
  }

  it('shows peers and messages, follows its room name, and leaves with the last unmount', async () => {
    const [bob, eve] = [await roomOf('Bob'), await roomOf('Eve')]
    const page = await mount(bob.room.name)
    await shows(page, 'li', 'Bob (connected)')
    await say(page, 'Hi')
    await shows(page, LOG, 'You: Hi')
    await bob.room.channel('chat').send('Hello')
    await shows(page, LOG, 'You: Hi', 'Bob: Hello')
    bob.room.updatePresence({ name: 'Rob' })
    await shows(page, 'li', 'Rob (connected)')
    await shows(page, LOG, 'You: Hi', 'Bob: Hello')
    expect(bob.received).toEqual(['Hi'])

    await page.evaluate(`chat.move('${eve.room.name}')`)
    await Promise.all([bob.sees(), eve.sees('Ada'), shows(page, LOG)])
    await page.evaluate(`globalThis.second = mountChat('${eve.room.name}')`)
    await shows(page, 'li', 'Eve (connected)', 'Eve (connected)')
    await page.evaluate('chat.unmount()')
    await eve.room.channel('chat').send('Still there?')
    await shows(page, LOG, 'Eve: Still there?')
    await page.evaluate('second.unmount()')
    await eve.sees()
  })

  it('shows an outage, delivers the messages of both sides afterwards, and reports a failed one', async () => {
    // Both use the proxy, because Ada would otherwise learn the edge's other address from Bob, and
    // fail over to it.
    const bob = await roomOf('Bob', proxy.url)
    const page = await mount(bob.room.name)
    await Promise.all([bob.sees('Ada'), shows(page, 'li', 'Bob (connected)')])
    proxy.refuse()
    await shows(page, STATUS, 'offline')
    await shows(page, 'li', 'Bob (reconnecting)')
    await say(page, 'Back soon')
    const sending = bob.room.channel('chat').send('Ada?')
    proxy.recover()
    await Promise.all([sending, shows(page, STATUS, 'online')])
    await expect
      .poll(async () => (await page.locator(LOG).allTextContents()).sort())
      .toEqual(['Bob: Ada?', 'You: Back soon'])
    expect(bob.received).toEqual(['Back soon'])

    proxy.refuse()
    await shows(page, STATUS, 'offline')
    await say(page, 'Lost')
    await page.clock.fastForward(31_000)
    await shows(page, `${LOG}:last-of-type`, expect.stringMatching(/^Not confirmed: Lost/))
  })

  it('keeps trying while the edge is down, but not after it has unmounted', async () => {
    const [bob, eve] = [await roomOf('Bob'), await roomOf('Eve')]
    proxy.refuse()
    const page = await mount(eve.room.name)
    await page.evaluate(`void mountChat('${bob.room.name}')`)
    await shows(page, STATUS, UNREACHABLE, UNREACHABLE)

    // The first component unmounts between two attempts, and the third one during an attempt.
    await page.evaluate(`chat.unmount(); globalThis.third = mountChat('${eve.room.name}')`)
    await page.evaluate('third.unmount()')
    proxy.recover()
    await Promise.all([shows(page, STATUS, 'online'), bob.sees('Ada')])
    expect(eve.room.peers).toEqual([])
  })

  it('shows a refusal, joins on request, and notices when its client closes', async () => {
    const page = await open(url)
    let isRefused = true
    const refusal = { code: CLOSE_CODE_BASE + REFUSAL['not-allowed'], reason: 'not-allowed' }
    await page.routeWebSocket(/v1\/rooms/, (socket) =>
      isRefused ? socket.close(refusal) : void socket.connectToServer(),
    )

    await page.reload()
    await page.evaluate(`globalThis.chat = mountChat('${newRoom()}')`)
    await shows(page, STATUS, expect.stringContaining('allow'))
    isRefused = false
    await page.getByText('Try again').click()
    await shows(page, STATUS, 'online')
    await page.evaluate('waypost.close()')
    await shows(page, STATUS, 'closed')
    await shows(page, 'button:disabled', 'Send')
  })

  it('renders on a server without connecting', async () => {
    const script = `globalThis.edgeUrl = '${edge.url}'
      globalThis.fetch = globalThis.WebSocket = function () { process.exit(1) }
      await import('${await buildForServer(recipe, scripts.server)}')`
    const { stdout } = await promisify(execFile)(process.execPath, [
      '--input-type=module',
      '-e',
      script,
    ])

    expect(stdout).toContain('>loading<')
  })
})

it('a Vue component sends a stranger to the login, follows a topic, and unsubscribes', async () => {
  const secret = crypto.randomUUID()
  const closed = await LocalEdge.start({ vars: { TOKEN_SECRET: secret } })
  onTestFinished(() => closed.stop())
  const script = `import { createApp } from 'vue'
    import Score from './Score.vue'
    globalThis.app = createApp(Score)
    app.mount(document.body)`

  const app = await serveRecipe('vue', script)
  onTestFinished(app.close)
  const page = await open('about:blank', closed.url)
  await page.route('**/login', (route) => route.fulfill({ body: 'Log in' }))

  const secrets = { TOKEN_SECRET: secret, IDENTITY_SECRET: crypto.randomUUID() }
  const backend = createBackend(secrets, { edge: closed.url })
  let login: { userId: string } | undefined
  await page.route('**/api/waypost', async (route) => {
    const request = new Request(route.request().url(), {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: route.request().postData(),
    })

    const response = await backend.authorize(request, login)
    await route.fulfill({ status: response.status, json: await response.json() })
  })

  await page.goto(app.url, { waitUntil: 'commit' })
  await page.waitForURL('**/login')
  login = { userId: 'Zoë Lee' }
  await page.goto(app.url)

  const bob = await openClient(closed.url, { token: () => createToken(secret, { userId: 'bob' }) })
  const topic = await openTopic(bob, 'score').ready
  await expect.poll(() => topic.size).toBe(2)
  await topic.send('1:0')
  await shows(page, 'output', '1:0')
  await page.evaluate('app.unmount()')
  await expect.poll(() => topic.size).toBe(1)
})

const MAIN = "import './main.ts'"
const counts = (page: Page, clicks: number) => shows(page, 'button', `Clicks: ${clicks}`)

describe('the Automerge page', () => {
  it('shares its counter, starts without the edge, and waits for an author who is offline', async () => {
    const app = await serveRecipe('automerge', MAIN)
    onTestFinished(app.close)
    const ada = await open(app.url)
    await ada.click('button')
    const url = ada.url()
    const bob = await open(url)
    await counts(bob, 1)
    await Promise.all([ada.click('button'), bob.click('button')])

    for (const page of [ada, bob]) {
      await counts(page, 3)
    }

    for (const page of [bob, ada]) {
      await page.goto('about:blank')
    }

    const eve = await open(url)
    await shows(eve, 'p', 'online', expect.stringContaining('Waiting'))
    proxy.refuse()
    await ada.goto(url)

    // Automerge delays saving, so the last clicks may not have been stored yet.
    await shows(ada, 'button', expect.stringMatching(/^Clicks: [123]$/))
    await shows(ada, 'p', UNREACHABLE)
    await eve.clock.fastForward(61_000)
    proxy.recover()
    await shows(eve, 'button', await ada.textContent('button'))
  })

  it("starts under Vite's development server", async () => {
    const app = await serveRecipeUnbuilt('automerge', MAIN)
    onTestFinished(app.close)
    await counts(await open(app.url), 0)
  })
})

describe('the TinyBase page', () => {
  it('merges first writes that were made offline, and reaches a newcomer when nobody is online', async () => {
    const app = await serveRecipe('tinybase', MAIN)
    onTestFinished(app.close)
    const url = `${app.url}#${crypto.randomUUID()}`
    proxy.refuse()
    const authors = [await open(url), await open(url)]
    for (const page of authors) {
      await page.click('button')
      await shows(page, 'p', 'Saved on this device')
      await page.reload()
      await counts(page, 1)
    }

    proxy.recover()

    for (const page of authors) {
      await counts(page, 2)
    }

    for (const page of authors) {
      await shows(page, 'p', 'Saved for everyone')
    }

    for (const page of authors) {
      await page.close()
    }

    await counts(await open(url), 2)
  })

  it('shows and edits a table in Vue', async () => {
    const script = `import { createStore } from 'tinybase'
      import { createApp } from 'vue'
      import ShoppingList from './ShoppingList.vue'
      globalThis.store = createStore().setCell('items', 'a', 'text', 'Milk')
      createApp(ShoppingList, { store }).mount(document.body)`

    const app = await serveRecipe('tinybase', script)
    onTestFinished(app.close)
    const page = await open(app.url)
    await page.evaluate("void store.setCell('items', 'b', 'text', 'Bread')")
    await page.getByText('Milk').click()
    await shows(page, 'button', 'Bread')
  })
})
