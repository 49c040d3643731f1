// Runs examples from the guides in real browsers. Only the address of the edge is changed. The
// README's sample is run by test/dashboard/playground.browser.test.ts.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type * as Api from '../../../client/index.ts'
import { root } from '../../../scripts/paths.ts'
import { goesOffline, TestBrowser } from '../../support/browser.ts'
import { LocalEdge } from '../../support/local-edge.ts'
import { pageScript } from '../../support/page-script.ts'

declare global {
  var api: typeof Api
}

let edge: LocalEdge
let browser: TestBrowser
let script: string

beforeAll(async () => {
  ;[edge, browser, script] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    pageScript(
      'api',
      `export { connect } from './test/support/connect.ts'
      export { identities } from './client/index.ts'
      export { openDht } from './client/dht/index.ts'
      export { mail } from './client/mail/index.ts'`,
    ),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Returns the first code example under a heading, with its imports rewritten to read from the
 * global `api`.
 */
function example(path: string, heading: string): string {
  const text = readFileSync(join(root, path), 'utf8')
  const [, code] =
    new RegExp(`## ${heading}\n[\\s\\S]*?\`\`\`js\n([\\s\\S]*?)\`\`\``).exec(text) ?? []
  if (code === undefined) {
    throw new Error(`${path} has no example under '${heading}'`)
  }

  return code
    .replace(/^import (\{.*\}) from 'waypost(?:\/dht|\/mail)?'$/gm, 'const $1 = api')
    .replace(/connect\('[^']*'/, `connect('${edge.url}'`)
}

async function openPage(): Promise<Page> {
  const page = await browser.page()
  await page.addScriptTag({ content: script })
  return page
}

/**
 * Runs the code as a module in the page. Returns a live list of its log lines, which ends with
 * `the end` once the code has finished.
 */
async function run(page: Page, code: string): Promise<string[]> {
  const lines: string[] = []
  page.on('console', (message) => message.type() === 'log' && lines.push(message.text()))
  await page.addScriptTag({ type: 'module', content: `${code}\nconsole.log('the end')` })

  return lines
}

const logs = (lines: string[], line: string) =>
  expect.poll(() => lines, { timeout: 20_000 }).toContain(line)

it.each([
  ['peerjs', 'Replace connections with a room', 'Hello', 'Welcome'],
  ['trystero', 'Replace actions with channels', 'Ada says Hello', 'Ada says Hello'],
  ['partykit', 'Replace broadcasts with a channel', 'Hello', 'the end'],
])('the migration guide for %s connects two pages', async (name, heading, toFirst, toSecond) => {
  const code = example(`docs/coming-from/${name}.md`, heading)
  const first = await run(await openPage(), code)
  await logs(first, 'the end')
  const second = await run(await openPage(), code)
  await Promise.all([logs(first, toFirst), logs(second, toSecond)])
})

it("the files guide's example sends a file to the other page", async () => {
  const enter = `const room = await (await api.connect('${edge.url}')).join('files')\n`
  const code = enter + example('docs/guides/files.md', 'Send a file')
  const first = await run(await openPage(), code)
  await logs(first, 'the end')
  await logs(await run(await openPage(), code), 'the end')
  await logs(first, 'photo.jpg 7')
})

it("the identities guide's example restores an identity", async () => {
  const page = await openPage()
  const output: string[] = []

  for (let i = 0; i < 2; i++) {
    const lines = await run(
      page,
      `{${example('docs/guides/identities.md', 'Back up and restore an identity')}}`,
    )
    await logs(lines, 'the end')
    output.push(...lines.slice(0, -1))
  }

  expect(output).toHaveLength(2)
  expect(output[0]).toMatch(/^I am b[a-z2-7]{55}$/)
  expect(output[1]).toBe(output[0])
})

it("the mail guide's example reaches an offline peer, even from a page that was offline itself", async () => {
  const [alice, bob] = [await openPage(), await openPage()]
  const id = await bob.evaluate(async (url) => {
    const waypost = await api.connect(url, { identity: 'bob' })
    const isOpen = () =>
      (waypost.status().report as { mail?: { state: string } }).mail?.state === 'open'
    while (!isOpen()) {
      await new Promise((resolve) => setTimeout(resolve, 50))
    }

    await waypost.close()
    return waypost.id
  }, edge.url)

  const code = example('docs/guides/mail.md', 'Send a message')
    .replace('to: bob', `to: '${id}'`)
    .replace(/^await dm\.send.*/m, "const { via } = $&\nconsole.log('sent by', via)")
  const saw = await run(alice, code)
  await logs(saw, 'sent by mailbox')
  const received = bob.evaluate(async (url) => {
    const dm = (await api.connect(url, { identity: 'bob' })).channel('dm')
    return new Promise((resolve) => dm.on('message', (text, { via }) => resolve([text, via])))
  }, edge.url)
  expect(await received).toEqual(['See you tomorrow', 'mailbox'])
  await expect.poll(() => saw.join(), { timeout: 20_000 }).toMatch(/it is (delivered|read)/)

  await alice.reload()
  await alice.waitForFunction('globalThis.ready === true')
  await alice.addScriptTag({ content: script })
  await goesOffline(alice)
  const offline = await run(alice, code.replace('const { via }', "console.log('started')\n$&"))
  await logs(offline, 'started')
  expect(offline).not.toContain('sent by mailbox')
  await alice.context().setOffline(false)
  await logs(offline, 'sent by mailbox')
})

it("the DHT guide's example finds published data", async () => {
  const lines = await run(
    await openPage(),
    example('docs/guides/dht.md', 'Publish content under a name'),
  )
  await expect.poll(() => lines, { timeout: 20_000 }).toEqual(['hello, reader', 'the end'])
})
