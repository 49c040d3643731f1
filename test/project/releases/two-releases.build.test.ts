// Checks a promise of docs/stability.md: releases with the same wire version work together. Ada's
// tab runs the previous package and Bob's the current one, at the edge of each.
//
// `PREVIOUS_RELEASE` names another version on npm, or the absolute path of a tarball.

import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import type { Browser, Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, inject, it } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { dist } from '../../../scripts/paths.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { IDENTITY_SECRET } from '../../support/clients/users.ts'
import { startChromium } from '../../support/pages/browser.ts'
import { freePort } from '../../support/servers/local-edge.ts'
import { archivedVersions, readArchive } from './archive.ts'
import { installRelease, type Release } from './installed-release.ts'

/** Add each version here once it is on npm (.github/RELEASING.md). */
const PUBLISHED: readonly string[] = []

const SECRETS = { TOKEN_SECRET, IDENTITY_SECRET }

/** Until a release with this wire version is published, the current package plays both parts. */
const previousSource =
  process.env.PREVIOUS_RELEASE ??
  PUBLISHED.findLast((version) => readArchive(version).wireVersion === WIRE_VERSION)

let folder: string
let browser: Browser
let previous: Release
let current: Release

beforeAll(async () => {
  folder = mkdtempSync(join(dist, 'releases-'))
  browser = await startChromium()
  current = await installRelease(inject('packed').tarball, join(folder, 'current'))
  previous = previousSource
    ? await installRelease(previousSource, join(folder, 'previous'))
    : current
})

afterAll(async () => {
  await browser?.close()
  rmSync(folder, { recursive: true })
})

/** Serves the page of each release at /previous and /current, and logs everyone in as this user. */
function createSite(userId: string, backend: ReturnType<Release['createBackend']>): Server {
  const access = { userId, loggedInAt: new Date() }

  return createServer(async (request, response) => {
    const url = new URL(request.url ?? '', 'http://site.invalid')

    if (url.pathname === '/login') {
      const headers = { 'Content-Type': 'application/json' }
      const login = new Request(url, { method: 'POST', headers, body: await text(request) })
      const answer = await backend.authorize(login, access)
      response.writeHead(answer.status, Object.fromEntries(answer.headers)).end(await answer.text())
    } else {
      const { pageScript } = url.pathname === '/previous' ? previous : current
      response.setHeader('Content-Type', 'text/html; charset=utf-8')
      response.end(`<!doctype html><script type="module">${pageScript}</script>`)
    }
  })
}

const poll = (tab: Page, expression: string) =>
  expect.poll(() => tab.evaluate(expression), { message: expression })

it('lists every earlier version as published', () => {
  expect([...PUBLISHED, VERSION]).toEqual(expect.arrayContaining(archivedVersions()))
})

describe.each(previousSource ? ['current', 'previous'] : ['current'])('at the %s edge', (which) => {
  const cleanups = new AsyncDisposableStack()
  let edge: TestEdge
  let ada: Page
  let bob: Page

  async function visit(tab: Page, url: string): Promise<void> {
    await tab.goto(url)
    await tab.waitForFunction(`waypost.status().report.mail?.state === 'open'`)
    await tab.waitForFunction(`board.state === 'online' && news.state === 'online'`)
  }

  async function inBothDirections(check: (from: Page, to: Page, word: string) => Promise<void>) {
    await check(ada, bob, 'old')
    await check(bob, ada, 'new')
  }

  beforeAll(async () => {
    const { startEdge, createBackend } = which === 'current' ? current : previous
    edge = cleanups.use(await startEdge({ vars: { ...SECRETS, FEATURES: '*' } }))

    const openOldTab = async (userId: string) => {
      const port = await freePort()
      const site = createSite(userId, createBackend(SECRETS, { edge: edge.url }))
      cleanups.use(site.listen(port, '127.0.0.1'))

      const tab = cleanups.use(await browser.newPage())
      await visit(tab, `http://127.0.0.1:${port}/previous?edge=${encodeURIComponent(edge.url)}`)
      return tab
    }

    ada = await openOldTab('ada')
    bob = await openOldTab('bob')

    // Bob leaves, and returns to the current release with what the previous one has stored.
    await bob.evaluate('waypost.close()')
    await ada.evaluate(`mail.send('waiting', { to: { userId: 'bob' } })`)
    await visit(bob, bob.url().replace('/previous', '/current'))
    await Promise.all([ada, bob].map((tab) => tab.waitForFunction('room.peers.length === 1')))
  })

  afterAll(() => cleanups.disposeAsync())

  it('delivers the mail that waited during the upgrade', () =>
    poll(bob, 'received.mail').toEqual(['waiting']))

  it('delivers broadcasts, messages to one peer, and those of a topic', () =>
    inBothDirections(async (from, to) => {
      await from.evaluate(`chat.send('to all')`)
      await from.evaluate(`chat.send('to you', { to: room.peers[0] })`)
      await poll(to, 'received.chat.toSorted()').toEqual(['to all', 'to you'])

      await from.evaluate(`news.send('headline')`)
      await poll(to, 'received.news').toEqual(['headline'])
    }))

  it('shares presence in a room', () =>
    inBothDirections(async (from, to, word) => {
      await from.evaluate(`room.updatePresence({ mood: '${word}' })`)
      await poll(to, 'room.peers[0].presence.mood').toBe(word)
    }))

  it('shares cursors in a document', () =>
    inBothDirections(async (from, to, word) => {
      await from.evaluate(`getAwareness(board).setLocalStateField('cursor', '${word}')`)

      const cursors = 'Array.from(getAwareness(board).getStates().values(), (each) => each.cursor)'
      await poll(to, cursors).toContain(word)
    }))

  it('has a direct link on which pings are answered', () =>
    inBothDirections((tab) =>
      poll(tab, 'waypost.status().links').toContainEqual(
        expect.objectContaining({ via: 'direct', roundTripMs: expect.any(Number) }),
      ),
    ))

  it('shares edits live, without waiting for the edge to store them', async () => {
    using outages = new DisposableStack()
    for (const tab of [ada, bob]) {
      const url = await tab.evaluate<string>('waypost.status().edge')
      const client = { status: () => ({ edge: url }) }
      edge.setOnline(client, false)
      outages.defer(() => edge.setOnline(client, true))
    }

    await inBothDirections(async (from, to, word) => {
      await from.evaluate(`board.doc.getText().insert(0, '${word}')`)
      await poll(to, 'String(board.doc.getText())').toContain(word)
    })
  })

  it('leaves mail that the previous release can read', async () => {
    await ada.evaluate('waypost.close()')
    await bob.evaluate(`mail.send('reply', { to: { userId: 'ada' } })`)
    await bob.evaluate('waypost.close()')

    await visit(ada, ada.url())
    await poll(ada, 'received.mail').toEqual(['reply'])
  })
})
