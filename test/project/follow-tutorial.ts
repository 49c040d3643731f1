// Follows docs/tutorial.md as a reader would, with the packed package and a real browser. It runs
// the page's own commands and code blocks, checks each "Try it", and stops before the steps that
// need a Cloudflare account. Run it with `npm run test:long -- project --tutorial`.

import { execFileSync, execSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { type Browser, type BrowserContext, chromium, type Page } from 'playwright-core'
import { findBrowser } from '../../scripts/find-browser.mjs'
import { root } from '../../scripts/paths.ts'
import { packPackage } from '../support/built-package.ts'

/** Vite bundles the package when the first page loads, which is slow on a busy machine. */
const PAGE_TIMEOUT_MS = 120_000

/** The search path omits this repository's tools, because a reader would not have them. */
const PATH = (process.env.PATH ?? '')
  .split(delimiter)
  .filter((entry) => !entry.includes('node_modules'))
const env = { ...process.env, PATH: PATH.join(delimiter), CLOUDFLARE_CF_FETCH_ENABLED: 'false' }

/** Returns the code blocks of one language in a numbered step of the tutorial. */
function blocks(step: number, language: string): [string, ...string[]] {
  const sections = readFileSync(join(root, 'docs/tutorial.md'), 'utf8').split(/^## /m)
  const section = sections.find((text) => text.startsWith(`${step}. `)) ?? ''
  const matches = section.matchAll(new RegExp(`^\`\`\`${language}\n([\\s\\S]*?)^\`\`\`$`, 'gm'))
  const [first, ...others] = [...matches].map(([, code = '']) => code)
  if (first === undefined) throw new Error(`step ${step} of the tutorial has no ${language} block`)
  return [first, ...others]
}

const run = (command: string, cwd: string) => execSync(command, { cwd, env, stdio: 'inherit' })
const see = (page: Page, text: string | RegExp) => page.getByText(text).first().waitFor()

async function open(context: BrowserContext, url: string): Promise<Page> {
  const page = await context.newPage()
  page.setDefaultTimeout(PAGE_TIMEOUT_MS)
  await page.goto(url)
  return page
}

async function submit(page: Page, form: string, fields: Record<string, string>): Promise<void> {
  for (const [name, value] of Object.entries(fields))
    await page.fill(`#${form} [name=${name}]`, value)
  await page.click(`#${form} button`)
}

/** Changes main.ts, and waits until Vite has reloaded the pages. */
async function editMain(
  app: string,
  pages: readonly Page[],
  edit: (code: string) => string,
): Promise<void> {
  const reloads = pages.map((page) => page.waitForEvent('load'))
  writeFileSync(join(app, 'main.ts'), edit(readFileSync(join(app, 'main.ts'), 'utf8')))
  await Promise.all(reloads)
}

async function withDev<Result>(
  app: string,
  browser: Browser,
  use: (url: string) => Promise<Result>,
): Promise<Result> {
  const dev = spawn('npx', ['waypost', 'dev'], {
    cwd: app,
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const closed = once(dev, 'close')
  try {
    const url = await new Promise<string>((resolve, reject) => {
      createInterface(dev.stdout).on('line', (line) => {
        const [, url] = /your app +(\S+)/.exec(line) ?? []
        if (url !== undefined) resolve(url)
      })
      closed.then(
        () => reject(new Error('npx waypost dev ended before it printed an address')),
        reject,
      )
    })
    return await use(url)
  } finally {
    await Promise.all(browser.contexts().map((context) => context.close()))
    dev.kill()
    await closed
  }
}

/** Steps 2 to 4, on an open edge. Resolves to the URL fragment of the to-do list. */
async function asGuests(app: string, browser: Browser, url: string): Promise<string> {
  const context = await browser.newContext()
  const [one, two] = [await open(context, url), await open(context, url)]
  const met = () => Promise.all([one, two].map((page) => see(page, /\(you\), Guest \d+$/)))
  await met()

  await editMain(app, [one, two], (code) => code + blocks(3, 'ts')[0])
  await met()
  await submit(one, 'chat', { text: 'hello' })
  await see(two, /Guest \d+: hello/)

  await editMain(app, [one, two], (code) => code + blocks(4, 'ts')[0])
  await two.locator('#add').waitFor()
  await submit(one, 'add', { text: 'Buy milk' })
  const listUrl = one.url()
  await two.goto(listUrl)
  await two.getByLabel('Buy milk').check()
  await one.locator('#tasks input:checked').waitFor()
  for (const page of [one, two]) await page.close({ runBeforeUnload: true })
  await see(await open(context, listUrl), 'Buy milk')
  return new URL(listUrl).hash
}

/** Steps 6 and 7, on a closed edge. The list that the guests made must still be there. */
async function asUsers(app: string, browser: Browser, listUrl: string): Promise<void> {
  const ada = await open(await browser.newContext(), listUrl)
  await submit(ada, 'login', { user: 'ada', password: 'wrong' })
  await see(ada, 'The user name or password is wrong.')
  await submit(ada, 'login', { user: 'ada', password: 'ada-password' })
  await see(ada, 'Buy milk')
  const bob = await open(await browser.newContext(), listUrl)
  await submit(bob, 'login', { user: 'bob', password: 'bob-password' })
  await see(ada, 'ada (you), bob')

  await editMain(
    app,
    [ada, bob],
    (code) => code.replace(/^onSubmit\('chat'.*?^\}\)$/ms, '') + blocks(7, 'ts')[0],
  )
  await see(bob, 'bob (you), ada')
  await ada.close({ runBeforeUnload: true })
  await see(bob, /\(you\)$/)
  await submit(bob, 'chat', { text: '@ada See you tomorrow' })
  await see(bob, 'You: @ada See you tomorrow')
  await see(await open(ada.context(), listUrl), 'bob, to you only: See you tomorrow')

  const tabs = [bob, await open(bob.context(), listUrl)]
  for (const tab of tabs) await see(tab, 'Buy milk')
  await bob.route('**/api/logout', (route) => route.abort())
  await Promise.all([bob.waitForRequest('**/api/logout'), bob.click('#logout')])
  for (const tab of tabs) {
    await see(tab, 'You are still logged in')
    await tab.getByText('signed out').waitFor({ state: 'hidden' })
  }
  await bob.unroute('**/api/logout')
  for (const tab of tabs) await seeLoggedOut(tab)
}

async function seeLoggedOut(page: Page): Promise<void> {
  await page.locator('dialog[open]').waitFor()
  const status = await page.evaluate(async () => (await fetch('/api/token')).status)
  if (status !== 401) throw new Error(`the login form is shown, but /api/token answers ${status}`)
}

/**
 * A user whose name is not a valid identity name logs in on five devices, and then returns to the
 * one that had to make room.
 */
async function onFiveDevices(browser: Browser, listUrl: string): Promise<void> {
  const logIn = (page: Page) => submit(page, 'login', { user: 'Zoë Lee', password: 'zoe-password' })
  const pages: Page[] = []
  for (let count = 0; count < 5; count++) {
    const page = await open(await browser.newContext(), listUrl)
    await logIn(page)
    await see(page, 'Buy milk')
    await page.goto('about:blank')
    pages.push(page)
  }

  const replaced = pages[0] as Page
  await replaced.goto(listUrl)
  await see(replaced, 'Online: Zoë Lee (you)')
  await see(replaced, 'Buy milk')
}

/** Rejects at the first step that does not work as the tutorial describes. */
export async function followTutorial(): Promise<void> {
  const { tarball } = packPackage()
  const folder = mkdtempSync(join(tmpdir(), 'waypost-tutorial-'))
  const app = join(folder, 'team-board')
  const write = (name: string, text = '') => writeFileSync(join(app, name), text)
  const browser = await chromium.launch({
    executablePath: (await findBrowser()) ?? '',
    args: ['--no-sandbox'],
  })
  try {
    run(blocks(1, 'sh')[0].replace(/path\/to\/\S+/, tarball), folder)
    write('index.html', blocks(1, 'html')[0])
    write('tsconfig.json', blocks(1, 'json')[0])
    write('client.ts', blocks(2, 'ts')[0])
    write('main.ts', blocks(2, 'ts')[1])
    const list = await withDev(app, browser, (url) => asGuests(app, browser, url))

    run(blocks(5, 'sh')[0], app)
    appendFileSync(
      join(app, '.dev.vars'),
      blocks(5, 'ini')[0].replace('}', ',"Zoë Lee":"zoe-password"}'),
    )
    write('functions.ts', blocks(5, 'ts')[0])
    write('client.ts', blocks(6, 'ts')[0])
    await withDev(app, browser, async (url) => {
      await asUsers(app, browser, url + list)
      await onFiveDevices(browser, url + list)
    })

    execFileSync(process.execPath, [join(root, 'node_modules/typescript/bin/tsc'), '-p', app], {
      stdio: 'inherit',
    })
    run(blocks(8, 'sh')[0], app)
  } finally {
    await browser.close()
    rmSync(folder, { recursive: true, force: true })
  }
}
