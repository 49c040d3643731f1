// Tests examples/functions with `npx waypost dev dist`, which serves what `npx waypost deploy dist`
// would publish.
import { readdirSync, readFileSync } from 'node:fs'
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
  app = new ExampleApp('functions')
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
  expect(await (await ask('/rooms/7', PAGE_LOAD)).text()).toContain('<title>Functions</title>')
  expect((await ask('/edge/health')).status).toBe(200)
  expect((await ask('/assets/missing-Ab3dEf9h.js')).status).toBe(404)
  expect((await ask('/api/missing', PAGE_LOAD)).status).toBe(404)
}

describe('waypost dev', () => {
  afterAll(() => server?.stop())

  it('serves the sources, the functions and the edge at one address', async () => {
    server = await app.dev()
    await expectRoutes()
  })

  it('does not serve files that contain secrets', async () => {
    for (const path of [
      '/.dev.vars',
      '/.dev.vars?raw',
      `/@fs${app.folder}/.dev.vars`,
      '/.waypost/dev/wrangler.json',
    ]) {
      expect(await (await ask(path)).text(), path).not.toMatch(/PASS_SECRET|durable_objects/)
    }
  })
})

describe('waypost dev dist', () => {
  beforeAll(async () => {
    await app.run('vite', 'build')
    server = await app.dev('dist')
  })

  it(
    'routes a request to a matching file first, then to the functions, and finally to index.html',
    expectRoutes,
  )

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

  it('runs functions that filter requests, check tokens and rate-limit logins', async () => {
    expect(
      (await ask('/hello/Eve', { headers: { 'CF-Connecting-IP': '203.0.113.9' } })).status,
    ).toBe(403)
    expect((await ask('/api/me', { headers: { Authorization: 'Bearer a.b.c' } })).status).toBe(401)
    const login = async () => (await ask('/auth/login', { method: 'POST' })).status
    await expect.poll(login, { interval: 1 }).toBe(429)
  })

  it("runs functions that resize images and rewrite an origin's pages", async () => {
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

  it('serves 404.html for an unknown page if the site has one', async () => {
    app.write('dist/404.html', '<h1>No such page</h1>')
    server = await app.dev('dist')
    const answer = await ask('/rooms/7', PAGE_LOAD)
    expect([answer.status, await answer.text()]).toEqual([404, '<h1>No such page</h1>'])
    await server.stop()
  })

  it('a dry-run deploy includes the bindings of the edge and the functions, and leaves dist unchanged', async () => {
    const output = await app.run('waypost', 'deploy', 'dist', '--dry-run')
    for (const binding of ['ROOMS', 'ASSETS', 'IMAGES', 'LOGINS']) {
      expect(output).toContain(`env.${binding}`)
    }

    expect(output).toContain('the Worker "functions"')
    expect(readdirSync(join(app.folder, 'dist'))).toEqual(['404.html', 'assets', 'index.html'])
  })

  it("a deploy refuses a missing folder, the project's root folder, and an invalid setting", async () => {
    await expect(app.run('waypost', 'deploy', 'build')).rejects.toThrow(
      '"build" is not a folder, or is empty',
    )
    await expect(app.run('waypost', 'deploy', '.')).rejects.toThrow('holds the whole project')
    app.write('wrangler.toml', '[vars]\nROOM_REGION = "europe"\n')
    await expect(app.run('waypost', 'deploy', 'dist', '--dry-run')).rejects.toThrow(
      'ROOM_REGION must be one of',
    )
  })
})
