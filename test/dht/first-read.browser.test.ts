// Tests what a first read from the DHT costs a page that Vite has built from the package, and that
// reading without a client also works in a Worker.

import { build } from 'esbuild'
import { convertV4MiniflareOptions, Miniflare } from 'miniflare'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { sourceConfig } from '../../scripts/source-edge.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { ChatPage, hidePostQuantum } from '../support/pages/chat-page.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'

/** These limits catch regressions, so each is 3% above what we last measured. */
const CLIENT_BYTES_MAX = 110_100
const READER_BYTES_MAX = 17_200
const READER_WITH_ML_DSA_BYTES_MAX = 28_100

const WITH_CLIENT = `import { createClient } from 'waypost'
import { openDht } from 'waypost/dht'
const { identity } = JSON.parse(decodeURIComponent(location.search.slice(1)))
const waypost = createClient({ edge: location.hash.slice(1), identity })
openDht(waypost).ready.then((dht) => Object.assign(globalThis, { waypost, dht }))`

const WITHOUT_CLIENT = `import { createDhtReader } from 'waypost/dht/reader'
globalThis.dht = createDhtReader({ edge: location.hash.slice(1) })`

let browser: TestBrowser
let edge: LocalEdge
let withClient: ChatPage
let withoutClient: ChatPage
let author: string
let cid: string

beforeAll(async () => {
  ;[browser, edge, withClient, withoutClient] = await Promise.all([
    TestBrowser.launch(),
    LocalEdge.start(),
    ChatPage.build(WITH_CLIENT),
    ChatPage.build(WITHOUT_CLIENT),
  ])

  // Only a persistent identity signs with ML-DSA.
  const { page } = await visit(withClient, { identity: 'author' })
  author = await page.evaluate('waypost.id')
  cid = await page.evaluate('dht.put(Uint8Array.of(1, 2, 3))')
  await page.evaluate(`dht.publish('latest', '${cid}')`)
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await Promise.all([browser?.close(), edge?.stop(), withClient?.close(), withoutClient?.close()])
})

/** Opens the application, and records its requests and sockets to the edge. */
async function visit(app: ChatPage, options = {}, prepare = () => {}) {
  const page = await browser.emptyPage()
  const requests: string[] = []
  page.on('request', (request) => request.url().includes('/v1/') && requests.push(request.url()))
  page.on('websocket', (socket) => requests.push(socket.url()))

  await page.addInitScript(prepare)
  await app.open(page, edge.url, options)
  await page.waitForFunction('globalThis.dht', undefined, { polling: 50 })

  return {
    page,
    requests,
    get: () => page.evaluate(`dht.get('${cid}').then(String)`),
    expectScriptsWithin(bytesMax: number) {
      const { files, gzippedBytes } = app.scriptsOf(page)
      expect(gzippedBytes, files.join(', ')).toBeLessThanOrEqual(bytesMax)
    },
  }
}

it("a client's first `get` is one request, and loads no mesh", async () => {
  const { get, requests, expectScriptsWithin } = await visit(withClient)

  expect(await get()).toBe('1,2,3')
  expect(requests).toHaveLength(1)
  expectScriptsWithin(CLIENT_BYTES_MAX)
})

it('a page without a client makes one request for each read, and loads ML-DSA only for a name', async () => {
  const { page, get, requests, expectScriptsWithin } = await visit(
    withoutClient,
    {},
    hidePostQuantum,
  )

  expect(await get()).toBe('1,2,3')
  expectScriptsWithin(READER_BYTES_MAX)

  expect(await page.evaluate(`dht.resolve('${author}', 'latest')`)).toMatchObject({ value: cid })
  expect(requests).toHaveLength(2)
  expectScriptsWithin(READER_WITH_ML_DSA_BYTES_MAX)
})

it('a Worker reads without a client, over the network and through a service binding', async () => {
  const contents = `import { createDhtReader } from './client/dht/reader.ts'
    const edge = '${edge.url}'
    const overNetwork = createDhtReader({ edge })

    export default {
      async fetch(request, env) {
        const bound = createDhtReader({ edge, fetch: (url, init) => env.EDGE.fetch(url, init) })
        const { value } = await overNetwork.resolve('${author}', 'latest')
        return new Response(String(await bound.get(value)))
      },
    }`
  const stdin = { contents, resolveDir: root }
  const { outputFiles } = await build({ stdin, bundle: true, format: 'esm', write: false })

  const worker = new Miniflare(
    convertV4MiniflareOptions({
      modules: [{ type: 'ESModule', path: 'worker.js', contents: outputFiles[0]!.text }],
      compatibilityDate: sourceConfig().compatibility_date,
      serviceBindings: { EDGE: { external: { address: new URL(edge.url).host, http: {} } } },
      cf: false,
    }),
  )
  onTestFinished(() => worker.dispose())

  const read = async () => (await fetch(await worker.ready)).text()
  expect(await Promise.all([read(), read()])).toEqual(['1,2,3', '1,2,3'])
})
