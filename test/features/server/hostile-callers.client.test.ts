// A server that calls its edge over HTTPS, while a user floods it or the edge lies to it.

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { createBackend, createIdentitySecret } from '../../../client/features/server/index.ts'
import { encodeResult } from '../../../protocol/features/server/jobs.ts'
import { codeOf } from '../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { newUser } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import { Browser, SECRETS } from './logins/login-app.ts'

let edge: TestEdge

beforeAll(async () => {
  edge = await startCloudEdge({
    cloud: { latencyMs: 0, isolates: 1, requestsPerIsolate: 1_000_000 },
    vars: { TOKEN_SECRET, RATE_ADDRESS_PER_SECOND: 1 },
  })
})
afterAll(() => edge.close())
afterEach(() => vi.restoreAllMocks())

it("a stolen cookie that floods the login handler blocks nobody's login or sign-out", async () => {
  const ada = newUser('ada')
  const stolen = await new Browser(edge.url).logIn(ada)
  const bob = await new Browser(edge.url).logIn(newUser('bob'))
  const newLogin = await new Browser(edge.url).logIn(ada)
  const statusOf = async (browser: Browser) => (await browser.ask({ action: 'connect' })).status

  // The handler's clock stands still, so its limit does not depend on this machine's speed.
  freezeClock()
  const statuses = await Promise.all(Array.from({ length: 70 }, () => statusOf(stolen)))

  expect(new Set(statuses)).toEqual(new Set([200, 429]))
  expect([await statusOf(bob), await statusOf(newLogin)]).toEqual([200, 200])
  expect((await stolen.ask({ action: 'sign-out-everywhere' })).status).toBe(204)
  await bob.backend.signOutEverywhere(ada)
})

it("the server's sockets count towards no limit that one user could use up for all", async () => {
  await edge.resetMeters()

  await createBackend(SECRETS, { edge: edge.url }).post('news', 'general', 'Hello')

  const calls = (await edge.requests()).flatMap((request) => request.calls).join()
  expect(calls).toContain('DocumentLog')
  expect(calls).not.toContain('checkToken')
})

it('a caller with a false credential is limited by its address', async () => {
  const impostor = createBackend({ TOKEN_SECRET: `not ${TOKEN_SECRET}` }, { edge: edge.url })
  const codes = await Promise.all(Array.from({ length: 40 }, () => codeOf(impostor.revoke('ada'))))

  expect(codes).toContain('rate-limited')
  await createBackend(SECRETS, { edge: edge.url }).revoke('ada')
})

it('the edge gets no identity secret, and cannot choose who is added', async () => {
  const bodies: string[] = []
  const realFetch = fetch
  vi.spyOn(globalThis, 'fetch').mockImplementation(async (request, init) => {
    if (!(request instanceof Request)) {
      return realFetch(request, init)
    }

    const body = await request.text()
    bodies.push(body)
    return body.includes('findUnknownUsers')
      ? new Response(encodeResult(['the ceo', 'the intern']))
      : new Response(body.includes('enrolUsers') ? encodeResult(undefined) : '{}')
  })

  await createBackend(SECRETS, { edge: edge.url }).addUsers(['the intern'])

  const sent = bodies.join()
  const secret = await createIdentitySecret(SECRETS.IDENTITY_SECRET, {
    network: 'default',
    userId: 'the intern',
  })
  expect(sent).not.toContain(secret)
  expect(sent).not.toContain('the ceo')
  expect(bodies.at(-1)).toContain('the intern')
})
