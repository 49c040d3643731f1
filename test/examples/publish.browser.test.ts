// Runs the publish example. It has a file of its own, so that CI can run it.

import type { Page } from 'playwright-core'
import type { ViteDevServer } from 'vite'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { expectAccessible } from './accessibility.ts'
import { button, LOAD_MS_MAX, serveExamples, shows } from './pages.ts'

let edge: LocalEdge
let browser: TestBrowser
let server: ViteDevServer
let author: Page
/** The method and the status of each request that the author's page has made to the DHT. */
const requests: string[] = []

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  server = await serveExamples(edge.url, 'publish')

  author = await browser.emptyPage()
  author.on('response', (response) => {
    if (response.url().includes('/v1/dht/')) {
      requests.push(`${response.request().method()} ${response.status()}`)
    }
  })

  await author.goto(`${server.resolvedUrls?.local[0]}publish/`, { timeout: LOAD_MS_MAX })
}, 90_000)
afterAll(async () => {
  await browser?.close()
  await server?.close()
  await edge?.stop()
})

async function publish(text: string): Promise<void> {
  await author.getByLabel('Ada’s note').fill(text)
  await button(author, 'Publish').click()
  await shows(author, '#found', text)
}

const lastLookupSays = (text: RegExp) => shows(author, '#lookups :first-child', text)

it('shows a lone visitor that Bob resolves each version of the note, also while Ada is offline', async () => {
  await shows(author, '#found', 'Board games on Friday')
  await lastLookupSays(/^Found version 1 /)

  // Before its first version of a name, a client checks that no other device has published one.
  expect(requests.filter((request) => request.endsWith('404'))).toEqual(['GET 404'])

  await publish('A <b>second</b> draft')
  await lastLookupSays(/^Found version 2 /)

  requests.length = 0
  await button(author, 'Take Ada offline').click()
  await lastLookupSays(/^Found version 2 .* while Ada was offline/)
  expect(await button(author, 'Publish').isDisabled()).toBe(true)
  expect(requests).toContain('GET 200')
  await expectAccessible(author, 'publish')

  await button(author, 'Bring Ada back').click()
  await publish('The final text')
  await lastLookupSays(/^Found version 3 /)
})

it('keeps the link and the note after a reload, and publishes nothing by itself', async () => {
  const link = author.url()
  requests.length = 0

  await author.reload()
  await lastLookupSays(/^Found version 3 /)

  expect(author.url()).toBe(link)
  expect(await author.getByLabel('Ada’s note').inputValue()).toBe('The final text')
  expect(new Set(requests)).toEqual(new Set(['GET 200']))
})

it('shows the latest note to a stranger who loads no client, after its author has left', async () => {
  const link = author.url()
  await author.close()

  const reader = await browser.emptyPage()
  const loaded: string[] = []
  reader.on('request', (request) => loaded.push(request.url()))
  await reader.goto(link)

  await shows(reader, '#note', 'The final text')
  expect(await button(reader, 'Publish').isVisible()).toBe(false)
  expect(loaded.filter((url) => url.includes('client/index.ts'))).toEqual([])
  await expectAccessible(reader)
})
