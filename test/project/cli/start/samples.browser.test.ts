// Runs the first sample of every guide in Chromium, on the pages that `npm start` has for them.

import { readdirSync } from 'node:fs'
import { basename, join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { root } from '../../../../scripts/paths.ts'
import { read } from '../../../../scripts/repository/repository-files.ts'
import { bundleProgram } from '../../../../scripts/start/samples/bundle.ts'
import { SAMPLES } from '../../../../scripts/start/samples/programs.ts'
import { startChromium } from '../../../support/pages/browser.ts'
import { startCopy } from './start-copy.ts'

/** What Ada and then Bob must show. */
const OUTPUTS: Readonly<Record<string, RegExp>> = {
  rooms: /Bob is here.*Ada is here/s,
  messages: /Bob Only for you.*Ada Hello, everyone/s,
  mail: /it is handled.*says See you tomorrow/s,
  topics: /says The doors open at eight/,
  dht: /Ada 120, Bob 90/,
  agreement: /verified owner.*owner bciq/s,
  dag: /"isAccepted":true.*12A/s,
  // Enough peers for a route take minutes, which the demo's test spends.
  private: /need 9 hops and 20 users/,
  compute: /78498 primes/,
  documents: /"Ship it","Ship it".*"Ship it","Ship it"/s,
  feeds: /bob: Good morning.*ada: Good morning/s,
  editors: /Typed by Ada.*Typed by Ada/s,
  react: /With you: Bob.*With you: Ada/s,
  files: /photo.jpg a photo/,
  streams: /^\d+$/m,
  calls: /Bob is in the call.*Ada is in the call/s,
  games: /won/,
  identities: /I am bciq/,
  logins: /logged in as ada/,
  sharing: /"userId":"bob"/,
  verification: /"verification":"verified"/,
  recovery: /"isCurrent":true/,
  connections: /bciq\w+ direct/,
  bandwidth: /last line/,
}

it('has a sample for every guide, or says why not', () => {
  const [, reasons = ''] = read('docs/samples.md').split('## Samples that do not run in a page')
  const guides = readdirSync(join(root, 'docs/guides')).map((file) => basename(file, '.md'))
  const runnable = guides.filter((name) => !reasons.includes(`(guides/${name}.md)`)).sort()

  expect(Object.keys(SAMPLES).sort()).toEqual(runnable)
  expect(Object.keys(OUTPUTS).sort()).toEqual(runnable)
})

it('runs every sample', { timeout: 240_000 }, async () => {
  const { url, output } = await startCopy({
    devVars: 'ICE_SERVERS=[]\n',
    packageFolders: ['test/features/documents/editors'],
  })
  const browser = await startChromium()
  onTestFinished(() => browser.close())

  const page = await browser.newPage()
  page.on('dialog', (dialog) => dialog.accept())
  await expect.poll(output).toContain(`${url}/samples/`)

  const readOutput = () =>
    page.evaluate(() =>
      [...document.querySelectorAll('iframe')]
        .map(({ contentDocument }) => contentDocument?.body?.innerText)
        .join('\n'),
    )

  for (const [name, expected] of Object.entries(OUTPUTS)) {
    await page.goto(`${url}/samples/${name}`)
    await page.click('#run')

    if (name === 'editors') {
      await page.getByTitle('Output of Ada').contentFrame().locator('.tiptap').fill('Typed by Ada')
    }

    await expect.poll(readOutput, { message: name }).toMatch(expected)

    if (name !== 'private') {
      await expect.poll(readOutput, { message: name }).not.toMatch(/Preparing|Running|Error|Failed/)
    }
  }
})

it.each([
  "'./package.json'",
  JSON.stringify(join(root, 'package.json')),
  "'react/../../package.json'",
  "'./pack' + name + '.json'",
])('does not let a program import the local file %s', async (path) => {
  const answer = await bundleProgram(`import(${path}).then(console.log)`).catch(String)
  expect(answer).not.toContain('devDependencies')
})
