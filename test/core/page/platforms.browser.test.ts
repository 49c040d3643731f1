// Tests what docs/browsers.md promises for pages that lack something: HTTPS, an API, or a
// permission of their content security policy.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import type { ReadyRoom } from '../../../client/index.ts'
import { root } from '../../../scripts/paths.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { onPlainHttp, TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

declare global {
  var violations: string[]
  var joinedRoom: ReadyRoom
}

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch({ asPublished: true }),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Connects two clients in the page, and resolves to the contents of a file that one sends to the
 * other.
 */
const transfersFile = (page: Page, identity?: string) =>
  page.evaluate(
    async ([url, name, identity]) => {
      const ada = await sdk.createClient({ edge: url, ...(identity && { identity }) }).room(name)
        .ready
      const bob = await sdk.createClient({ edge: url }).room(name).ready
      const received = new Promise<File>((resolve) =>
        ada.channel('files').on('file', (offer) => resolve(offer.accept())),
      )
      await bob.channel('files').sendFile(new File(['a photo'], 'photo.jpg'))

      return (await received).text()
    },
    [edge.url, newRoom(), identity] as const,
  )

/** Runs the script in the page, and resolves to the code and the message of its error. */
const failureOf = (page: Page, script: string) =>
  page.evaluate(
    `(async () => ${script})().then(() => 'no error', (error) => error.code + ': ' + error.message)`,
  )

it('a page on plain HTTP can send a file, and is told why it cannot use a room password', async () => {
  const page = await onPlainHttp(await browser.page())
  expect(await transfersFile(page)).toBe('a photo')
  expect(
    await failureOf(
      page,
      `sdk.createClient({ edge: '${edge.url}' }).room('a', { password: 'b' }).ready`,
    ),
  ).toMatch(/^unsupported: room passwords need crypto.subtle/)
})

it('each call names the API that it needs and the browser lacks', async () => {
  const page = await browser.page()
  const connecting = `sdk.createClient({ edge: '${edge.url}' }).ready`
  const withIdentity = `sdk.createClient({ edge: '${edge.url}', identity: 'ada' }).ready`
  for (const [name, call] of [
    ['Promise.withResolvers', connecting],
    ['AbortSignal.any', connecting],
    ['URL.canParse', connecting],
    ['crypto.getRandomValues', connecting],
    ['globalThis.WebSocket', connecting],
    ['indexedDB.databases', withIdentity],
    ['navigator.locks', withIdentity],
    [
      'globalThis.RTCPeerConnection',
      `sdk.openCall((await ${connecting}).room('a')).share(new MediaStream())`,
    ],
  ] as const) {
    const [owner, key] = name.split('.')
    await page.evaluate(`Object.defineProperty(${owner}, '${key}', { value: undefined }); 0`)
    expect(await failureOf(page, call)).toMatch(new RegExp(`^unsupported: .*${key}`))
    await page.reload()
  }
})

it('a page works under the documented content security policy, and violates none of it', async () => {
  const [, documented = ''] =
    readFileSync(join(root, 'docs/browsers.md'), 'utf8').match(
      /^Content-Security-Policy: (.*)$/m,
    ) ?? []
  const policy = documented.replaceAll('s://edge.example.com', `://${new URL(edge.url).host}`)
  expect(policy).toContain("default-src 'none'")
  const page = await browser.page()
  await page.evaluate((content) => {
    globalThis.violations = []
    document.addEventListener('securitypolicyviolation', (event) =>
      violations.push(event.violatedDirective),
    )
    document.head.append(
      Object.assign(document.createElement('meta'), {
        httpEquiv: 'Content-Security-Policy',
        content,
      }),
    )

    // A hidden page runs its timers in a Worker.
    Object.defineProperty(document, 'hidden', { value: true })
  }, policy)

  expect(await transfersFile(page, 'ada')).toBe('a photo')
  expect(page.workers()).not.toEqual([])
  expect(await page.evaluate(() => violations)).toEqual([])
})

it('a page that enters the back/forward cache leaves its room at once, and rejoins when it is restored', async () => {
  const [ada, bob, name] = [await browser.page(), await browser.page(), newRoom()]
  for (const page of [ada, bob]) {
    await page.evaluate(
      async ([url, name]) => {
        globalThis.joinedRoom = await sdk.createClient({ edge: url, relayOnly: true }).room(name)
          .ready
      },
      [edge.url, name] as const,
    )
  }

  const peersOfAda = () => ada.evaluate(() => joinedRoom.peers.length)
  await expect.poll(peersOfAda).toBe(1)

  // Playwright disables the cache, so the test dispatches its event and pauses the page. An
  // unannounced pause would take 30 s to notice.
  const session = await bob.context().newCDPSession(bob)
  await session.send('Debugger.enable')
  const expression = `dispatchEvent(new PageTransitionEvent('pagehide', { persisted: true })); debugger`
  const paused = session.send('Runtime.evaluate', { expression })
  await expect.poll(peersOfAda).toBe(0)
  await session.send('Debugger.resume').then(() => paused)
  await bob.evaluate(() => dispatchEvent(new PageTransitionEvent('pageshow', { persisted: true })))
  await expect.poll(peersOfAda).toBe(1)
})

it('a browser without post-quantum algorithms loads them and the code for identities at the same time', async () => {
  const page = await browser.page()
  await page.evaluate('delete SubtleCrypto.prototype.getPublicKey')
  const identityCode = page.waitForRequest(/identity-manager/)
  const cryptography = page.waitForRequest(/noble/)
  await page.route(/noble/, (route) => identityCode.then(() => route.continue()))
  await page.evaluate(
    async (url) => void (await sdk.createClient({ edge: url, identity: 'ada' }).ready),
    edge.url,
  )
  await cryptography
})
