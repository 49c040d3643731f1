// Follows docs/tutorial.md as a reader would, with the packed package and a real browser. It runs
// the page's own commands and code blocks, checks each "Try it", and stops before the steps that
// need a Cloudflare account. Run it with `npm run test:long -- project --tutorial`.

import { execSync } from 'node:child_process'
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { type Browser, type BrowserContext, chromium, type Page } from 'playwright-core'
import { findBrowser } from '../../../scripts/find-browser.mjs'
import { root } from '../../../scripts/paths.ts'
import { Program } from '../../support/platforms/programs.ts'
import { packPackage } from '../../support/setup/built-package.ts'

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
  if (first === undefined) {
    throw new Error(`step ${step} of the tutorial has no ${language} block`)
  }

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
  for (const [name, value] of Object.entries(fields)) {
    await page.fill(`#${form} [name=${name}]`, value)
  }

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
  await using dev = new Program('sh', ['-c', blocks(2, 'sh')[0]], { ...env, NO_COLOR: '1' }, app)
  try {
    return await use(await dev.waitFor((output) => /Local: +(\S+)\s/.exec(output)?.[1]))
  } finally {
    await Promise.all(browser.contexts().map((context) => context.close()))
  }
}

/** Steps 2 and 3, on an open edge. */
async function asGuests(app: string, browser: Browser, url: string): Promise<void> {
  const context = await browser.newContext()
  const [one, two] = [await open(context, url), await open(context, url)]
  const met = () => Promise.all([one, two].map((page) => see(page, /\(you\), Guest \d+$/)))
  await met()

  await editMain(app, [one, two], (code) => code + blocks(3, 'ts')[0])
  await met()
  await submit(one, 'chat', { text: 'hello' })
  await see(two, /Guest \d+: hello/)
}

const logIn = (page: Page, user: string, password = `${user}-password`) =>
  submit(page, 'login', { user, password })

/** Steps 5 to 7, on a closed edge. */
async function asUsers(app: string, browser: Browser, url: string): Promise<void> {
  const ada = await open(await browser.newContext(), url)
  await logIn(ada, 'ada', 'wrong')
  await see(ada, 'The user name or password is wrong.')
  await logIn(ada, 'ada')
  await see(ada, 'ada (you)')

  const bob = await open(await browser.newContext(), url)
  await logIn(bob, 'bob')
  await see(ada, 'ada (you), bob')

  await editMain(app, [ada, bob], (code) => code + blocks(6, 'ts')[0])
  await submit(ada, 'add', { text: 'Buy milk' })
  await bob.getByLabel('Buy milk').check()
  await ada.locator('#tasks input:checked').waitFor()
  await see(bob, /^Saved$/)

  await editMain(
    app,
    [ada, bob],
    (code) => code.replace(/^onSubmit\('chat'.*?^\}\)$/ms, '') + blocks(7, 'ts')[0],
  )

  await see(bob, 'Buy milk')
  await submit(bob, 'chat', { text: '@cy Welcome to the team' })
  await see(bob, 'You: @cy Welcome to the team')

  const otherTab = await open(bob.context(), url)
  await see(otherTab, 'Buy milk')
  await bob.click('#logout')

  for (const tab of [bob, otherTab]) {
    await tab.locator('dialog[open]').waitFor()
  }

  await logIn(bob, 'cy')
  await see(bob, 'bob, to you only: Welcome to the team')
  await see(bob, 'Buy milk')
}

/** A user id may contain spaces and letters beyond ASCII. */
async function asZoe(browser: Browser, url: string): Promise<void> {
  const page = await open(await browser.newContext(), url)
  await logIn(page, 'Zoë Lee', 'zoe-password')
  await see(page, 'Online: Zoë Lee (you)')
  await see(page, 'Buy milk')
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
    write('types.ts', blocks(2, 'ts')[0])
    write('main.ts', blocks(2, 'ts')[1])
    await withDev(app, browser, (url) => asGuests(app, browser, url))

    run(blocks(4, 'sh')[0], app)
    appendFileSync(
      join(app, '.dev.vars'),
      blocks(4, 'ini')[0].replace('}', ',"Zoë Lee":"zoe-password"}'),
    )
    write('worker.ts', blocks(4, 'ts')[0])

    const [client, login] = blocks(5, 'ts')
    const main = readFileSync(join(app, 'main.ts'), 'utf8')
    write('main.ts', main.replace(/^import .*?^const waypost = .*?\n/ms, client) + login)
    await withDev(app, browser, async (url) => {
      await asUsers(app, browser, url)
      await asZoe(browser, url)
    })

    run('npx tsc && npx tsc -p tsconfig.worker.json', app)

    const config = readFileSync(join(app, 'wrangler.jsonc'), 'utf8')
    write('wrangler.jsonc', config.replace('{', `{${blocks(8, 'text')[0]}`))
    run(blocks(8, 'sh')[0], app)
  } finally {
    await browser.close()
    rmSync(folder, { recursive: true, force: true })
  }
}
