// Installs the packed package into a new app and into an existing one, whose Workers mount the edge.

import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, inject, it } from 'vitest'
import { edgeConfig } from '../../cli/local-edge/local-edge.ts'
import { testedVersion } from '../../cli/tools.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import {
  expectGreetings,
  expectOwnRoute,
  greetingCode,
  INSTALLING,
  SECRET,
  SERVER_CODE,
  UserProject,
} from './user-project.ts'

let browser: TestBrowser
beforeAll(async () => {
  browser = await TestBrowser.launch()
})
afterAll(() => browser?.close())

/** `installed` has an entry `name@version` for each copy of a package. */
function expectSingleCopies(installed: readonly string[]): void {
  const copiesOf = (name: string) => installed.filter((each) => each.startsWith(`${name}@`))

  for (const name of ['wrangler', 'miniflare']) {
    expect(copiesOf(name)).toEqual([`${name}@${testedVersion(name)}`])
  }

  const libraries = ['hono', 'drizzle-orm', 'partyserver', 'jose', 'valibot', '@noble/hashes']
  for (const name of ['workerd', ...libraries]) {
    expect(copiesOf(name), name).toHaveLength(1)
  }
}

it("turns an empty folder into a chat with the README's commands", INSTALLING, async () => {
  await using stack = new AsyncDisposableStack()
  const app = new UserProject(stack)
  app.write('package.json', '{}')
  await app.run(`npm install "${inject('packed').tarball}" && npx waypost init`)

  const { packages } = JSON.parse(app.read('package-lock.json'))
  expectSingleCopies(
    Object.entries<{ version: string }>(packages).map(
      ([path, { version }]) => `${path.replace(/.*node_modules\//, '')}@${version}`,
    ),
  )

  app.write('.dev.vars', `PLANTED=${SECRET}\n`)
  app.write(
    'worker.ts',
    `app.get('/api/planted', (c) => c.text('${SERVER_CODE} ' + c.env.PLANTED))`,
  )

  const { url, stop } = await app.start('npm run dev --')
  const [ada, bob] = [await browser.emptyPage(), await browser.emptyPage()]
  await Promise.all([ada.goto(url), bob.goto(url)])
  await ada.getByText('2 here').waitFor()
  await ada.getByRole('textbox', { name: 'Message' }).fill('hello')
  await ada.getByRole('button', { name: 'Send' }).click()
  await bob.getByText('hello', { exact: true }).waitFor()
  await expectOwnRoute(url)

  // A page without a bundler loads the client from the edge.
  const joined = `import('/edge/waypost.js').then(async ({ createClient }) => {
    return (await createClient({ edge: '/edge' }).room('lobby').ready).name
  })`
  expect(await ada.evaluate(joined)).toBe('lobby')
  await browser.closePages()
  await stop()

  await app.expectSafeDeploy('npm run deploy --')
})

it('creates an app with pnpm that has one copy of each tool and library', INSTALLING, async () => {
  await using stack = new AsyncDisposableStack()
  const app = new UserProject(stack)
  app.write('package.json', '{}')
  await app.usePnpm()
  await app.run(`pnpm add "${inject('packed').tarball}" && npx waypost init chat`)

  const [packages = ''] = app.read('chat/pnpm-lock.yaml').split('\nsnapshots:')
  expectSingleCopies(packages.match(/(?<=^ {2}'?)[@\w][^':]+/gm) ?? [])
})

/** These seven lines are all that docs/guides/own-worker.md asks of an existing app. */
async function addEdge(app: UserProject): Promise<void> {
  const addAfter = (line: string, added: string) =>
    app.replace('worker.js', line, `${line}\n${added}`)

  app.replace(
    'vite.config.js',
    "{ cloudflare } from '@cloudflare/vite-plugin'",
    "{ waypost } from 'waypost/vite'",
  )
  app.replace('vite.config.js', 'cloudflare(', 'waypost(')
  addAfter("from 'hono/secure-headers'", "import { mount } from 'hono/mount'")
  addAfter("from 'hono/mount'", "import { edge } from 'waypost/edge'")
  addAfter("from 'waypost/edge'", "export * from 'waypost/edge/objects'")
  addAfter(
    'app.use(secureHeaders())',
    "app.all('/edge/*', mount(edge().fetch, { replaceRequest: false }))",
  )
  app.replace('wrangler.jsonc', '2025-10-08', edgeConfig().compatibility_date)

  // The plugin's error has the line that an app with `migrations` must add.
  const refusal = await app.run('pnpm exec vite build').catch(String)
  const [migration] = /\{ ?"tag".*\}/.exec(refusal) ?? expect.fail(refusal)
  app.replace('wrangler.jsonc', '["Counter"] }', `["Counter"] }, ${migration}`)
}

it('adds the edge to a hono app with pnpm, and keeps its own routes', INSTALLING, async () => {
  await using stack = new AsyncDisposableStack()
  const app = new UserProject(stack)
  cpSync(join(import.meta.dirname, 'hono'), app.folder, { recursive: true })
  app.write('.dev.vars', `PLANTED=${SECRET}\n`)
  await app.usePnpm()
  await app.run(`pnpm add "${inject('packed').tarball}"`)

  await addEdge(app)
  app.write('main.js', `import { createClient } from 'waypost'\n${greetingCode('/edge')}`)
  app.write('index.html', '<script type="module" src="/main.js"></script>')

  async function expectWorkingApp(script: string, visits: number): Promise<void> {
    const { url, stop } = await app.start(`pnpm run ${script}`)
    await expectGreetings(browser, `${url}/any/page`)
    await expectOwnRoute(url)

    const count = await fetch(`${url}/api/count`)
    expect(await count.json()).toBe(visits)
    expect(count.headers.get('X-Frame-Options')).toBe('SAMEORIGIN')

    // The app's fallback page must not take the place of the dashboard.
    const dashboard = await browser.emptyPage()
    await dashboard.goto(`${url}/edge/`)
    await dashboard.locator('.playground').waitFor()
    await browser.closePages()
    await stop()
  }

  await expectWorkingApp('dev', 1)
  expect(await app.expectSafeDeploy('pnpm run deploy')).toContain('env.COUNTER')
  await expectWorkingApp('preview', 2)
})
