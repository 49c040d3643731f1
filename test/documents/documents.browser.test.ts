// A shared document in Chromium, with IndexedDB and BroadcastChannel, at an open edge.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { pageScript } from '../support/page-script.ts'

const APP = `import { connect } from './client/index.ts'
import { openDocument } from './client/documents/index.ts'
export async function open(edge) {
  globalThis.notes = await openDocument(await connect(edge, { identity: 'me' }), 'notes', { password: 'correct horse' })
  globalThis.text = notes.doc.getText('body')
}`

let edge: LocalEdge
let browser: TestBrowser
let script: string

beforeAll(async () => {
  ;[edge, browser, script] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch(),
    pageScript('app', APP),
  ])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function openIn(page: Page): Promise<Page> {
  await page.evaluate(script)
  await page.evaluate(`app.open('${edge.url}')`)
  return page
}

const stateOf = (page: Page) => page.evaluate('[text.toString(), notes.saved]')

it('document in Chromium: offline edits of two tabs survive a reload, and reach another device', async () => {
  await edge.kill()
  const first = await openIn(await browser.page())
  await first.evaluate("text.insert(0, 'one')")
  await expect.poll(() => stateOf(first)).toEqual(['one', 'device'])
  await first.reload()
  expect(await stateOf(await openIn(first))).toEqual(['one', 'device'])
  const second = await openIn(await browser.tabBeside(first))
  await second.evaluate("text.insert(3, ' two')")
  await expect.poll(() => stateOf(first)).toEqual(['one two', 'device'])
  await second.close()
  await edge.up()
  const other = await openIn(await browser.page())
  await expect.poll(() => stateOf(other), { timeout: 40_000 }).toEqual(['one two', 'edge'])
})
