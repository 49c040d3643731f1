// Runs examples from the guides in real browsers. Only the address of the edge is changed. The
// README's sample is run by test/dashboard/playground.browser.test.ts.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type * as Api from '../../../client/index.ts'
import type * as Mail from '../../../client/mail.ts'
import { goesOffline, TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'
import { expectStatedOutput, SAMPLES } from '../../support/samples.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

declare global {
  var api: typeof Api & typeof Mail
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
      `export { createClient, identities } from './client/index.ts'
      export { openDht } from './client/dht/index.ts'
      export { openMail } from './client/mail/index.ts'`,
    ),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/** Makes a sample take its imports from the global `api`, and connect to our edge. */
function adapt(code: string): string {
  return code
    .replace(/^import (\{.*\}) from 'waypost[\w/]*'$/gm, 'const $1 = api')
    .replace("edge: '/edge'", `edge: '${edge.url}'`)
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
  await page.addScriptTag({ type: 'module', content: `${adapt(code)}\nconsole.log('the end')` })

  return lines
}

const logs = (lines: string[], line: string) =>
  expect.poll(() => lines, { timeout: 20_000 }).toContain(line)

/** Runs the code in a new page, and returns that page's log once the code has finished. */
async function runToEnd(code: string): Promise<string[]> {
  const lines = await run(await openPage(), code)
  await logs(lines, 'the end')

  return lines
}

/** Declares the `room` that a guide has introduced before its sample. */
const joining = (name: string) =>
  `const room = api.createClient({ edge: '/edge' }).room('${name}')\n`

it.each(['peerjs', 'trystero', 'partykit'] as const)(
  'the migration guide for %s connects two pages',
  async (name) => {
    const first = await runToEnd(SAMPLES[name])
    const second = await runToEnd(SAMPLES[name])

    await expectStatedOutput(SAMPLES[name], first, second)
  },
)

it("the messages guide's example answers a request", async () => {
  const [answering = ''] = SAMPLES.request.split("room.on('join'")
  await runToEnd(joining('sums') + answering)

  await expectStatedOutput(SAMPLES.request, await runToEnd(joining('sums') + SAMPLES.request))
})

it("the files guide's example sends a file to the other page", async () => {
  const first = await runToEnd(joining('files') + SAMPLES.files)
  const second = await runToEnd(joining('files') + SAMPLES.files)

  await expectStatedOutput(SAMPLES.files, first, second)
})

it("the files guide's example downloads a file on a click", async () => {
  const page = await openPage()
  const output = await run(page, `${joining('downloads')}${SAMPLES.download}await room.ready`)
  await logs(output, 'the end')
  await runToEnd(
    `${joining('downloads')}${SAMPLES.download}await share(new File(['a'], 'photo.jpg'))`,
  )

  await page.getByRole('button', { name: 'Download photo.jpg' }).click()

  await expectStatedOutput(SAMPLES.download, output)
})

it("the identities guide's example restores an identity", async () => {
  const page = await openPage()
  const output: string[] = []

  for (let i = 0; i < 2; i++) {
    const lines = await run(page, SAMPLES.backup)
    await logs(lines, 'the end')
    output.push(...lines.slice(0, -1))
  }

  await expectStatedOutput(SAMPLES.backup, output)
  expect(output).toEqual([output[0], output[0]])
})

it("the mail guide's example reaches an offline peer, even from a page that was offline itself", async () => {
  const [alice, bob] = [await openPage(), await openPage()]
  const id = await bob.evaluate(async (url) => {
    const waypost = api.createClient({ edge: url, identity: 'bob' })
    api.openMail(waypost)

    const isOpen = () =>
      (waypost.status().report as { mail?: { state: string } }).mail?.state === 'open'
    while (!isOpen()) {
      await new Promise((resolve) => setTimeout(resolve, 50))
    }

    await waypost.close()
    return waypost.id
  }, edge.url)

  const code = SAMPLES.mail
    .replace('to: bob', `to: '${id}'`)
    .replace(/^await dm\.send.*/m, "const { via } = $&\nconsole.log('sent by', via)")
  const saw = await run(alice, code)
  await logs(saw, 'sent by mailbox')

  // Bob returns, and runs the sample up to its `send`.
  const [listening = ''] = SAMPLES.mail.replace("'ada'", "'bob'").split('await dm.send')
  await expectStatedOutput(SAMPLES.mail, saw, await run(bob, listening))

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
  await expectStatedOutput(SAMPLES.dht, await runToEnd(SAMPLES.dht))
})
