// Tests a shared document in Chromium, using IndexedDB, BroadcastChannel, WebRTC and an edge that
// requires no tokens.
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { pageScript } from '../../../support/pages/page-script.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const APP = `import { connect } from './test/support/clients/connect.ts'
import { openPrivateDocument } from './client/features/documents/index.ts'
export async function open(edge, name) {
  globalThis.waypost = await connect(edge, { identity: 'me' })
  globalThis.notes = await openPrivateDocument(waypost, name).ready
  globalThis.text = notes.doc.getText('body')
}`
const SOON = { timeout: 40_000 }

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

async function openIn(page: Page, name = 'notes'): Promise<Page> {
  await page.evaluate(script)
  await page.evaluate(`app.open('${edge.url}', '${name}')`)
  return page
}

const stateOf = (page: Page) => page.evaluate('[text.toString(), notes.saved]')
const getUsers = (page: Page) =>
  page.evaluate('notes.peers.flatMap((peer) => peer.presence.user ?? [])')
const hasDirectLink = (page: Page) =>
  page.evaluate("waypost.status().report.links.some(({ via }) => via === 'direct')")

it('tabs and linked members sync in Chromium while the edge is down, and edits survive a reload', async () => {
  const ada = await openIn(await browser.page())
  const bob = await openIn(
    await browser.page(),
    await ada.evaluate("notes.members.invite('write')"),
  )
  for (const page of [ada, bob]) {
    await expect.poll(() => hasDirectLink(page), SOON).toBe(true)
  }

  await edge.kill()
  await ada.evaluate("text.insert(0, 'one'), notes.updatePresence({ user: 'Ada' })")
  await expect.poll(() => stateOf(bob), SOON).toEqual(['one', 'edge'])
  await expect.poll(() => getUsers(bob)).toEqual(['Ada'])
  const second = await openIn(await browser.tabBeside(ada))
  await second.evaluate("text.insert(3, ' two')")

  await expect.poll(() => stateOf(ada)).toEqual(['one two', 'device'])
  await expect.poll(() => stateOf(bob)).toEqual(['one two', 'edge'])

  await second.close()
  await ada.evaluate('notes.close()')
  await expect.poll(() => getUsers(bob)).toEqual([])
  await ada.reload()
  expect(await stateOf(await openIn(ada))).toEqual(['one two', 'device'])
  await edge.up()

  for (const page of [ada, bob]) {
    await expect.poll(() => stateOf(page), SOON).toEqual(['one two', 'edge'])
  }
})
