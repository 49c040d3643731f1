// Tests what the page and the application's log show if the login handler cannot use the edge.

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { createBackend } from '../../../../client/features/server/index.ts'
import { newRoom } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { newUser } from '../../../support/clients/users.ts'
import { freePort, LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser, SECRETS } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())
afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllGlobals()
})

const REQUEST = {
  method: 'POST',
  headers: { 'Content-Type': 'application/json' },
  body: JSON.stringify({ action: 'connect' }),
}

const withOtherSecret = () =>
  createBackend({ ...SECRETS, TOKEN_SECRET: `not ${TOKEN_SECRET}` }, { edge: edge.url })

it('answers 503 and logs one line while the edge is down, and a known device starts offline', async () => {
  const browser = await new Browser(edge.url).logIn(newUser())
  await (await browser.connect()).close()

  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
  const downUrl = `http://127.0.0.1:${await freePort()}`
  browser.backend = createBackend(SECRETS, { edge: downUrl })

  const response = await browser.auth(REQUEST)
  expect([response.status, response.headers.get('Retry-After')]).toEqual([503, '5'])

  const newDevice = await new Browser(downUrl).logIn(newUser())
  await expect(newDevice.connect()).rejects.toMatchObject({
    code: 'edge-unreachable',
    message: `the login handler cannot use the edge: ${downUrl}/ did not answer`,
  })

  expect((await browser.connect()).userId).toBe(browser.session?.userId)
  expect(warn.mock.calls).toEqual([[expect.stringMatching(/^[^\n]+did not answer[^\n]+$/)]])
})

it("reports Cloudflare's limit as `quota`, and a known device starts offline", async () => {
  const browser = await new Browser(edge.url).logIn(newUser())
  await (await browser.connect()).close()
  const newDevice = await new Browser(edge.url).logIn(newUser())

  vi.spyOn(console, 'warn').mockImplementation(() => {})
  vi.stubGlobal('fetch', async () => new Response('error code: 1027', { status: 429 }))

  await expect(newDevice.connect()).rejects.toMatchObject({ code: 'quota' })
  expect((await browser.connect()).userId).toBe(browser.session?.userId)
})

it("answers 503 if the edge's response breaks off", async () => {
  const browser = await new Browser(edge.url).logIn(newUser())
  const body = new ReadableStream({ pull: (stream) => stream.error(new TypeError('terminated')) })
  vi.stubGlobal('fetch', async () => new Response(body))

  expect((await browser.auth(REQUEST)).status).toBe(503)
})

it('tells the page and the log that the secrets differ, and the device keeps its user', async () => {
  const browser = await new Browser(edge.url).logIn(newUser())
  const before = await browser.connect()
  await before.close()

  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {})
  browser.backend = withOtherSecret()

  for (const _load of ['first', 'second']) {
    await expect(browser.connect()).rejects.toMatchObject({
      code: 'misconfigured',
      message: expect.stringContaining('have different secrets'),
      hint: 'Give both the same TOKEN_SECRET',
    })
  }

  expect(warn.mock.calls).toEqual([[expect.stringContaining('the same TOKEN_SECRET')]])

  browser.isOffline = true
  expect(await browser.connect()).toMatchObject({ id: before.id, userId: before.userId })
})

it('a running client outlasts differing secrets, as during their rotation', async () => {
  const browser = await new Browser(edge.url).logIn(newUser())
  const waypost = await browser.connect()
  const room = await waypost.room(`acme/${newRoom()}`).ready

  const { backend } = browser
  browser.backend = withOtherSecret()
  await backend.revoke(waypost.userId ?? '')
  await expect.poll(() => room.state).toBe('offline')

  browser.requests.length = 0
  await expect.poll(() => browser.requests.length).toBeGreaterThan(1)
  expect(room.state).toBe('offline')

  browser.backend = backend
  await expect.poll(() => room.state).toBe('online')
})
