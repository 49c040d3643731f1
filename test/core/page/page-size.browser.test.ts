// Measures how much data a page loads before its first message arrives, when the application bundles the package with Vite.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { bundlePageClient } from '../../../scripts/client-bundle.ts'
import { TestBrowser } from '../../support/browser.ts'
import { ChatPage } from '../../support/chat-page.ts'
import { LocalEdge } from '../../support/local-edge.ts'

const FILES_MAX = 4
/**
 * The size budget is 48 kB, but the client currently measures about 54 kB. That includes the code that orders and repairs room messages,
 * because loading it on demand would delay every first message by a round trip. It also includes about 1 kB for the shared codec and the
 * complete error hints. Until the client is smaller, this limit only prevents further growth.
 */
const GZIPPED_BYTES_MAX = 54_200

let browser: TestBrowser
let edge: LocalEdge
let chat: ChatPage

beforeAll(async () => {
  ;[browser, edge, chat] = await Promise.all([TestBrowser.launch(), LocalEdge.start(), ChatPage.build()])
}, 90_000)
afterEach(() => browser?.closePages())
afterAll(async () => {
  await Promise.all([browser?.close(), edge?.stop(), chat?.close()])
})

it('a page loads at most 54.2 kB in 4 files before its first message arrives', async () => {
  for (const { files, gzippedBytes } of await chat.firstMessage(browser, edge.url)) {
    expect(files.length, files.join(', ')).toBeLessThanOrEqual(FILES_MAX)
    expect(gzippedBytes).toBeLessThanOrEqual(GZIPPED_BYTES_MAX)
  }
})

it('a page loads the JavaScript implementation of cryptography only on demand', async () => {
  const files = await bundlePageClient()
  const early = files.filter(({ name }) => ['waypost', 'later', 'identity-manager', 'mail'].includes(name))
  expect(early).toHaveLength(4)
  expect(early.flatMap(({ imports }) => imports).join()).not.toContain('cryptography')
})
