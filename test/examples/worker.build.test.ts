// Tests examples/worker in development, and as the build that a deploy would publish.
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { TestBrowser } from '../support/pages/browser.ts'
import { ExampleApp } from './example-app.ts'

const PAGE_LOAD = { headers: { Accept: 'text/html' } }

const origin = createServer((_, response) =>
  response.writeHead(200, { 'Content-Type': 'text/html', ETag: '"old"' }).end('<h1>Served</h1>'),
)
let app: ExampleApp
let browser: TestBrowser
let server: Awaited<ReturnType<ExampleApp['dev']>>

beforeAll(async () => {
  await new Promise<void>((resolve) => origin.listen(0, '127.0.0.1', resolve))
  app = new ExampleApp('worker')
  const { port } = origin.address() as AddressInfo
  app.write('.dev.vars', `JWT_SECRET=of-no-deployment\nUPSTREAM_URL=http://127.0.0.1:${port}\n`)
  browser = await TestBrowser.launch()
})
afterAll(async () => {
  await Promise.all([browser?.close(), server?.stop()])
  origin.close()
  app?.remove()
})

const ask = (path: string, init?: RequestInit) => fetch(server.url + path, init)
const shows = (page: Page, text: string) => page.getByText(text).waitFor()

/** The development server and a deployment must route requests in the same way. */
async function expectRoutes(): Promise<void> {
  expect(await (await ask('/hello/Ada', PAGE_LOAD)).text()).toContain('<h1>Hello, Ada</h1>')
  expect(await (await ask('/', PAGE_LOAD)).text()).toContain('<title>Worker</title>')
  expect((await ask('/edge/health')).status).toBe(200)
  expect((await ask('/assets/missing-Ab3dEf9h.js')).status).toBe(404)
  expect((await ask('/api/missing', PAGE_LOAD)).status).toBe(404)
}

describe('vite', () => {
  afterAll(() => server?.stop())

  it('serves the sources, the routes and the edge at one address', async () => {
    server = await app.dev()
    await expectRoutes()
  })

  it('does not serve files that contain secrets', async () => {
    for (const path of ['/.dev.vars', '/.dev.vars?raw', `/@fs${app.folder}/.dev.vars`]) {
      expect(await (await ask(path)).text(), path).not.toMatch(/JWT_SECRET/)
    }
  })
})

describe('the built app', () => {
  beforeAll(async () => {
    await app.run('vite', 'build')
    server = await app.wranglerDev()
  })

  it('routes requests as the development server does', expectRoutes)

  it('serves responses to Chromium with Brotli, early hints and the correct Cache-Control header', async () => {
    const page = await browser.emptyPage()

    // The local runtime uses the first encoding that the browser lists, whereas Cloudflare picks
    // the best one.
    await page.setExtraHTTPHeaders({ 'Accept-Encoding': 'br' })
    const script = page.waitForResponse(/\/assets\/index-.*\.js$/)
    const start = await (await page.goto(server.url))?.allHeaders()
    await shows(page, 'Online')
    expect(start).toMatchObject({
      'cache-control': 'public, max-age=0, must-revalidate',
      'content-encoding': 'br',
    })
    expect(start?.link).toContain(
      `<${new URL((await script).url()).pathname}>; rel=preload; as=script; crossorigin`,
    )
    expect(await (await script).allHeaders()).toMatchObject({
      'cache-control': 'public, max-age=31536000, immutable',
      'content-encoding': 'br',
    })
    expect((await ask('/', { headers: { 'If-None-Match': start?.etag ?? '' } })).status).toBe(304)
    await page.click('#login')
    await shows(page, 'You are ada.')
    expect(await (await page.goto(`${server.url}/hello/Ada`))?.allHeaders()).toMatchObject({
      'cache-control': 'public, max-age=0, s-maxage=3600',
      'content-encoding': 'br',
      'x-frame-options': 'SAMEORIGIN',
    })

    for (const path of [
      '/api/me',
      '/auth/login',
      '/edge/v1/bootstrap',
      '/assets/missing-Ab3dEf9h.js',
    ]) {
      expect((await ask(path)).headers.get('Cache-Control'), path).toBe('no-store')
    }

    expect((await ask('/edge/openapi.json')).headers.get('Cloudflare-CDN-Cache-Control')).toBe(
      'no-store',
    )
    await page.close()
  })

  it('has routes that filter requests, check tokens and rate-limit logins', async () => {
    expect(
      (await ask('/hello/Eve', { headers: { 'CF-Connecting-IP': '203.0.113.9' } })).status,
    ).toBe(403)
    expect((await ask('/api/me', { headers: { Authorization: 'Bearer a.b.c' } })).status).toBe(401)
    const login = async () => (await ask('/auth/login', { method: 'POST' })).status
    await expect.poll(login, { interval: 1 }).toBe(429)
  })

  it("has routes that resize images and rewrite an origin's pages", async () => {
    const body = readFileSync(join(root, 'docs/images/history.png'))
    const thumbnail = await ask('/api/thumbnail', { method: 'POST', body })
    expect(thumbnail.headers.get('Content-Type')).toBe('image/webp')
    expect((await thumbnail.arrayBuffer()).byteLength).toBeLessThan(body.length / 10)
    const page = await ask('/origin/')
    expect([await page.text(), page.headers.get('ETag')]).toEqual([
      '<h1>Served, by the edge</h1>',
      null,
    ])
    expect(
      (await ask('/api/thumbnail', { method: 'POST', body: new Uint8Array(1_000_001) })).status,
    ).toBe(413)
  })

  it('loads the app at any path after the server has stopped', async () => {
    const page = await browser.emptyPage()
    await page.goto(server.url)
    await page.evaluate(() => navigator.serviceWorker.ready.then(() => {}))
    await (await page.context().newCDPSession(page)).send('Network.clearBrowserCache')
    await server.stop()
    await page.goto(`${server.url}/rooms/7`)
    await shows(page, '1 here')
    await expect(page.goto(`${server.url}/api/me`)).rejects.toThrow('ERR_CONNECTION_REFUSED')
  })

  it("deploys the app's own bindings together with those of the edge", async () => {
    const output = await app.run('wrangler', 'deploy', '--dry-run')
    for (const binding of ['ROOMS', 'ASSETS', 'IMAGES', 'LOGINS']) {
      expect(output).toContain(`env.${binding}`)
    }
  })
})
