// Runs the first sample of every guide in Chromium, on the pages that `npm start` has for them.

import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import type { Page } from 'playwright-core'
import { expect, it, onTestFinished } from 'vitest'
import { root } from '../../../../scripts/paths.ts'
import { read } from '../../../../scripts/repository/repository-files.ts'
import { bundleProgram } from '../../../../scripts/start/samples/bundle.ts'
import { SAMPLES } from '../../../../scripts/start/samples/programs.ts'
import { expectAccessible } from '../../../examples/accessibility.ts'
import { startChromium } from '../../../support/pages/browser.ts'
import { startCopy } from './start-copy.ts'

/** What Ada and then Bob must show. onion-sample.browser.test.ts runs the remaining sample. */
const OUTPUTS: Readonly<Record<string, RegExp>> = {
  rooms: /Bob is here.*Ada is here/s,
  messages: /Bob Only for you.*Ada Hello, everyone/s,
  mail: /it is handled.*Ada says See you tomorrow/s,
  topics: /Subscribers: 2.*Ada says The doors open at eight/s,
  dht: /I have published the scores.*that Ada has published\nAda 120, Bob 90/s,
  agreement: /proof confirms owner Bob.*owner Bob/s,
  // Either may win, but both must name the same winner.
  dag: /^(?=.*declined, because the seat belongs to (Ada|Bob))(?=.*prove that 12A belongs to \1).*\1 gets seat 12A.*\1 gets seat 12A/s,
  compute: /78498 primes/,
  documents: /"Ship it", "Ship it".*"Ship it", "Ship it"/s,
  feeds: /bob: Good morning.*ada: Good morning/s,
  editors: /Typed by Ada.*Typed by Ada/s,
  react: /With you: Bob.*With you: Ada/s,
  files: /photo.jpg a photo/,
  streams: /^\d+$/m,
  calls: /Bob is in the call.*Ada is in the call/s,
  games: /won/,
  identities: /I am Ada/,
  logins: /logged in as ada/,
  sharing: /bob has the role write/,
  verification: /Bob is verified.*Ada is verified/s,
  recovery: /My devices: \["Chrom/,
  connections: /Bob direct/,
  bandwidth: /^\s*$/,
}

it('has a sample for every guide, or says why not', () => {
  const [, reasons = ''] = read('docs/samples.md').split('## Samples that do not run in a page')
  const guides = readdirSync(join(root, 'docs/guides')).map((file) => basename(file, '.md'))
  const runnable = guides.filter((name) => !reasons.includes(`(guides/${name}.md)`)).sort()

  expect(Object.keys(SAMPLES).sort()).toEqual(runnable)
  expect([...Object.keys(OUTPUTS), 'private'].sort()).toEqual(runnable)
})

it('runs every sample, and an edited one', { timeout: 600_000 }, async () => {
  const { url, running } = await startCopy({
    devVars: 'ICE_SERVERS=[]\n',
    packageFolders: ['test/features/documents/editors'],
  })
  const browser = await startChromium()
  onTestFinished(() => browser.close())

  const page = await browser.newPage()
  page.on('dialog', (dialog) => dialog.accept())
  await running()

  for (const [name, expected] of Object.entries(OUTPUTS)) {
    await page.goto(`${url}/samples/${name}`)
    await run(page)

    if (name === 'editors') {
      await page.getByTitle("Ada's output").contentFrame().locator('.tiptap').fill('Typed by Ada')
    }

    await expect.poll(() => readOutput(page), { message: name }).toMatch(expected)
    expect(await readOutput(page), name).not.toMatch(/bciq|Error/)
  }

  await page.setViewportSize({ width: 390, height: 844 })
  await page.goto(`${url}/samples/dht`)
  await expectAccessible(page)

  await page.goto(`${url}/samples/identities`)
  const editor = page.getByLabel("Ada's program")
  await editor.fill(`const key = '${'k'.repeat(600)}'\nconsole.log({ key })`)
  await expect.poll(() => page.locator('.shj-syn-kwd').allInnerTexts()).toEqual(['const'])
  expect(await editor.evaluate((it) => it.scrollHeight <= it.clientHeight)).toBe(true)

  await editor.press('Shift+Tab')
  expect(await page.locator(':focus').innerText()).toBe('Read the guide')

  await run(page)
  expect(await readOutput(page)).toBe('{ key: "kkkkkkkk…" }')
})

/** Waits until the programs have ended, however long their bundles and a closed edge take. */
async function run(page: Page): Promise<void> {
  await page.click('#run')

  const hasEnded = () =>
    document.querySelector('.failed') !== null ||
    document.querySelector('.output:not(:has(.finished))') === null
  await page.waitForFunction(hasEnded, undefined, { timeout: 0, polling: 100 })

  expect(await page.locator('.failed').count(), await readOutput(page)).toBe(0)
}

function readOutput(page: Page): Promise<string> {
  return page.evaluate(() =>
    [...document.querySelectorAll('iframe')]
      .map(({ contentDocument }) => contentDocument?.body?.innerText)
      .join('\n'),
  )
}

it.each([
  "'./package.json'",
  JSON.stringify(join(root, 'package.json')),
  "'react/../../package.json'",
  "'./pack' + name + '.json'",
])('does not let a program import the local file %s', async (path) => {
  const answer = await bundleProgram(`import(${path}).then(console.log)`).catch(String)
  expect(answer).not.toContain('devDependencies')
})
