// Tests topics in pages whose WebCrypto has no usable Ed25519.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { onPlainHttp, TestBrowser } from '../../../support/pages/browser.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { subscribeIn } from './pages.ts'

let edge: LocalEdge
let browser: TestBrowser
beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Makes the page refuse Ed25519 keys: all of them, or the seeds that begin with a zero byte, in
 * which case it draws only those.
 */
const refuseKeys = (page: Page, which: 'all' | 'zero') =>
  page.evaluate((which) => {
    // A browser that lacks Ed25519 would not claim to support it.
    if (which === 'all') {
      Reflect.deleteProperty(SubtleCrypto, 'supports')
    }

    const { importKey } = SubtleCrypto.prototype
    crypto.subtle.importKey = ((...args: Parameters<typeof importKey>) =>
      args[2] === 'Ed25519' &&
      (which === 'all' || (args[0] === 'pkcs8' && (args[1] as Uint8Array).at(-32) === 0))
        ? Promise.reject(new DOMException('refused', 'NotSupportedError'))
        : importKey.apply(crypto.subtle, args)) as typeof importKey

    const random = crypto.getRandomValues.bind(crypto)
    if (which === 'zero') {
      crypto.getRandomValues = ((bytes: Uint8Array<ArrayBuffer>) =>
        random(bytes).fill(0, 0, 1)) as typeof random
    }
  }, which)

it.each<[string, (page: Page) => Promise<unknown>]>([
  ['on plain HTTP', onPlainHttp],
  ['without Ed25519, as in Chrome 136', (page) => refuseKeys(page, 'all')],
  ['that refuses some seeds, as WebKitGTK does', (page) => refuseKeys(page, 'zero')],
])('a page %s exchanges messages with an ordinary one', async (name, restrict) => {
  const pages = [await browser.page(), await browser.page()] as const
  await restrict(pages[0])

  for (const page of pages) {
    await subscribeIn(page, edge.url, name)
  }

  for (const [i, page] of pages.entries()) {
    await page.evaluate((i) => subscriber.topic.send(`from ${i}`), i)
  }

  for (const [i, page] of pages.entries()) {
    await expect
      .poll(() => page.evaluate(() => subscriber.received.map(({ text }) => text)))
      .toEqual([`from ${1 - i}`])
  }
})

it('a page on plain HTTP is told why it cannot use a password', async () => {
  const page = await onPlainHttp(await browser.page())
  const opening = page.evaluate(
    async (url) =>
      void (await sdk.openTopic(await sdk.connect(url), 'news', { password: 'secret' }).ready),
    edge.url,
  )

  await expect(opening).rejects.toThrow('topic passwords need crypto.subtle')
})
