// Follows a new user's first steps: starting from an empty folder, three commands must lead to two
// tabs that can chat.

import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { type Browser, chromium, type Page } from 'playwright-core'
import { afterAll, beforeAll, expect, inject, it, onTestFinished } from 'vitest'
import { EXAMPLES, exampleFiles } from '../../../cli/examples.ts'
import { findBrowser } from '../../../scripts/find-browser.mjs'
import { logStreams } from '../../support/servers/child-output.ts'

/** Installing takes half a minute of CPU time, which can mean several minutes on a busy machine. */
const TIMEOUT_MS = 480_000

const app = mkdtempSync(join(tmpdir(), 'waypost-first-app-'))
const cache = mkdtempSync(join(tmpdir(), 'waypost-tools-'))
/** The search path omits this repository's tools, because a new user would not have them. */
const PATH = (process.env.PATH ?? '')
  .split(delimiter)
  .filter((entry) => !entry.includes('node_modules'))
const env = {
  ...process.env,
  PATH: PATH.join(delimiter),
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  WRANGLER_LOG: 'log',
  XDG_CACHE_HOME: cache,
}

const run = (command: string, ...args: string[]) =>
  execFileSync(command, args, {
    cwd: app,
    env,
    stdio: ['ignore', 'pipe', 'pipe'],
    encoding: 'utf8',
  })

/**
 * Creates an app in the previous app's folder, so that the installed packages are reused.
 * Installation takes most of a test's time.
 */
function init(...options: string[]): void {
  // Only the Next.js example has a package.json, and this folder's must stay.
  for (const example of EXAMPLES.filter((name) => name !== 'nextjs')) {
    for (const name of exampleFiles(example).keys()) {
      rmSync(join(app, name), { force: true })
    }
  }

  run('npx', 'waypost', 'init', ...options)
}

let browser: Browser
beforeAll(async () => {
  browser = await chromium.launch({
    executablePath: (await findBrowser()) ?? '',
    args: ['--no-sandbox'],
  })
}, TIMEOUT_MS)
afterAll(async () => {
  await browser?.close()
  for (const folder of [app, cache]) {
    rmSync(folder, { recursive: true, force: true })
  }
})

it(
  'waypost init: turns an empty folder into a deployable app in which two tabs can chat',
  async () => {
    run('npm', 'install', inject('packed').tarball)
    init()
    expect(readFileSync(join(app, 'README.md'), 'utf8')).toContain('node_modules/waypost/docs')
    await withApp(async (url) => {
      await chat(url)
      expect(run('npx', 'waypost', 'doctor', url), 'it finds the edge at /edge').toContain(
        'This machine connects',
      )
      const dashboard = await newPage()
      await dashboard.goto(`${url}edge/`)
      await dashboard.locator('.playground[data-phase=ready]').waitFor()

      // A page without a bundler loads the client from the edge. The code is a string, because
      // vitest would rewrite the import.
      const joined = `import('/edge/waypost.js').then(async ({ createClient }) => {
      const room = await createClient({ edge: '/edge' }).room('lobby').ready
      return room.name
    })`
      expect(await dashboard.evaluate(joined)).toBe('lobby')
    })

    expect(() => run('npx', 'waypost', 'init'), 'a second init would replace files').toThrow()
    expect(run('npx', 'waypost', 'deploy', '--dry-run')).toContain('--dry-run: exiting now')
  },
  TIMEOUT_MS,
)

it(
  'waypost init --example file-drop: installs the library that draws its QR code',
  async () => {
    init('--example', 'file-drop')
    await withApp(async (url) => {
      const page = await newPage()
      await page.goto(url)
      await page.getByText('Online').waitFor()
      await page.locator('#qr').evaluate((image: HTMLImageElement) => image.decode())
    })
  },
  TIMEOUT_MS,
)

it(
  'waypost init --example own-worker: two tabs join the room that the Worker chooses',
  async () => {
    rmSync(join(app, 'dist'), { recursive: true, force: true })
    init('--example', 'own-worker')
    await withApp(async (url) => {
      const pages = [await newPage(), await newPage()]
      await Promise.all(pages.map((page) => page.goto(url)))

      for (const page of pages) {
        await page.getByText('2 people are here').waitFor()
      }

      expect(await pages[0]!.locator('#room').textContent()).toMatch(/^visitors-\w+$/)
    })

    expect(run('npx', 'waypost', 'deploy', '--dry-run')).toContain('env.ROOMS')
  },
  TIMEOUT_MS,
)

it(
  'an existing application with an old Vite runs and deploys at the first try, and keeps its package.json',
  async () => {
    const cwd = mkdtempSync(join(tmpdir(), 'waypost-existing-app-'))
    onTestFinished(() => rmSync(cwd, { recursive: true, force: true }))
    const options = { cwd, env, encoding: 'utf8' } as const
    writeFileSync(join(cwd, 'package.json'), '{ "name": "existing", "type": "module" }')
    execFileSync('npm', ['install', 'vite@5.4.21', inject('packed').tarball], options)

    for (const [name, text] of exampleFiles('chat')) {
      writeFileSync(join(cwd, name), text)
    }

    const before = readFileSync(join(cwd, 'package.json'), 'utf8')
    await withApp(chat, cwd)
    appendFileSync(join(cwd, '.dev.vars'), 'MY_SECRET=only-on-this-machine\n')
    appendFileSync(join(cwd, '.dev.vars'), `TOKEN_SECRET=${'x'.repeat(32)}\n`)
    const output = execFileSync('npx', ['waypost', 'deploy', '--dry-run'], options)
    expect(output).toContain('--dry-run: exiting now')
    expect(output).toContain('does not upload .dev.vars, which sets MY_SECRET')
    expect(output).toContain('TOKEN_SECRET in .dev.vars closes this edge only in development')
    expect(readFileSync(join(cwd, 'package.json'), 'utf8')).toBe(before)
  },
  TIMEOUT_MS,
)

/**
 * Vite bundles the package when the first page loads. That takes more than the usual 30 s on a busy
 * machine.
 */
async function newPage(): Promise<Page> {
  const page = await browser.newPage()
  page.setDefaultTimeout(120_000)
  return page
}

async function withApp(use: (url: string) => Promise<void>, cwd = app): Promise<void> {
  const dev = spawn('npx', ['waypost', 'dev'], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] })
  logStreams(dev.stderr)
  const ended = new Promise((resolve) => dev.once('exit', resolve))

  try {
    await use(await printedUrl(dev))
  } finally {
    // An open page would reconnect to the edge of the next test.
    await Promise.all(browser.contexts().map((context) => context.close()))
    dev.kill()
    await ended
  }
}

async function chat(url: string): Promise<void> {
  const [alice, bob] = [await newPage(), await newPage()]
  await Promise.all([alice.goto(url), bob.goto(url)])

  for (const page of [alice, bob]) {
    await page.getByText('2 here').waitFor()
  }

  await alice.getByRole('textbox', { name: 'Message' }).fill('hello')
  await alice.getByRole('button', { name: 'Send' }).click()
  await bob.getByText('hello', { exact: true }).waitFor()
}

function printedUrl(dev: ChildProcess): Promise<string> {
  let output = ''
  return new Promise((resolve, reject) => {
    dev.stdout?.on('data', (chunk: Buffer) => {
      output += chunk.toString()
      const url = /your app +(\S+)/.exec(output)?.[1]
      if (url !== undefined) {
        resolve(url)
      }
    })

    dev.once('exit', () => reject(new Error(`npx waypost dev ended:\n${output}`)))
  })
}
